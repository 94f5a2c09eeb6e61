#!/usr/bin/env bash
# Lints the Ansible playbooks, and runs them on lab machines.
. scripts/ci/lib.sh

scripts/ci/setup.sh lab ansible
(cd scripts/ansible && ansible-lint --offline --strict --project-dir . *.yml roles/* </dev/null)
cd node/test/lab
gotest -count=1 -timeout 120m -run 'TestAnsible|TestGuide/ansible' .

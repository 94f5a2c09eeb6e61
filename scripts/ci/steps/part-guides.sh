#!/usr/bin/env bash
# Runs the commands of the operator guides on lab machines with real systemd.
. scripts/ci/lib.sh

scripts/ci/setup.sh lab
cd node/test/lab
gotest -count=1 -timeout 120m -skip 'TestAnsible|TestGuide/(ansible|year)' .

#!/usr/bin/env bash
# Builds the tests that scripts/ci/acceptance.sh runs, and then runs it. ONLY selects the requirements.
. scripts/ci/lib.sh

scripts/ci/setup.sh lab
"$GO" test -c -vet=off -o bin/acceptance/system.test ./node/test/e2e
"$GO" test -c -vet=off -o bin/acceptance/demo.test ./node/modules/demo/internal/scenario
"$GO" -C node/test/lab test -c -vet=off -o "$root/bin/acceptance/lab.test" .
scripts/ci/acceptance.sh ${ONLY:-}

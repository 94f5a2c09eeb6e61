#!/usr/bin/env bash
# Runs `make acceptance`, and then checks that a mutant fails each of its lines. ONLY selects the requirements.
. scripts/ci/lib.sh

make acceptance faults-build
"$GO" test -c -vet=off $MUTANTFLAGS -o bin/acceptance/system-faults.test ./node/test/e2e
"$GO" test -c -vet=off $MUTANTFLAGS -o bin/acceptance/demo-faults.test ./node/modules/demo/internal/scenario
scripts/ci/acceptance.sh --mutants ${ONLY:-}

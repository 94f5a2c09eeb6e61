#!/usr/bin/env bash
# Disables protocol rules one at a time, and checks that the tests notice. FAULTS selects the packages whose mutation
# tests run, and MUTANT selects the mutants that ordinary tests must catch.
. scripts/ci/lib.sh

scripts/ci/setup.sh tools
faults=${FAULTS:-$(scripts/ci/packages.sh faults)}
gotest $MUTANTFLAGS -run Mutation $faults
(cd cmd/validator && gotest -run Mutation ./internal/signstate)
test_mutants

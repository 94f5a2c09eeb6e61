#!/usr/bin/env bash
# Checks that the tests catch every mutant, including the slow ones. The regular expression MUTANT selects some.
. scripts/ci/lib.sh

scripts/ci/setup.sh tools
test_mutants -slow

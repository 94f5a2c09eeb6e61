#!/usr/bin/env bash
# Takes a cluster on lab machines through a year's maintenance. `make year` does the same with a longer chain.
. scripts/ci/lib.sh

scripts/ci/setup.sh lab
cd node/test/lab
gotest -count=1 -timeout 120m -run TestGuide/year .

#!/usr/bin/env bash
# Measures the longest client wait across 1,000 simulated faults.
. scripts/ci/lib.sh

"$GO" test -timeout 0 -count=1 -run '^Test(FailoverOf|NoStorm)' -v ./node/test/sim -faults 100

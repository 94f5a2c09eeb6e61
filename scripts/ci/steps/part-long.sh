#!/usr/bin/env bash
# Runs the tests that `make test` omits: the short tests of the packages that it leaves out, the tests that -short skips
# or shortens, and the short tests of the lab.
. scripts/ci/lib.sh

scripts/ci/setup.sh tools
slow=$(scripts/ci/packages.sh slow)
gotest -count=1 -short $slow

long() { gotest -timeout 40m -count=1 "$@"; }

# The tests of the commands take longer than all others together, mostly waiting. They set environment variables, so
# they cannot run in parallel within one process. Two processes therefore share them, beside the other packages.
commands=./node/test/cli
others=$(scripts/ci/packages.sh long | grep -vxF $commands)
tests=$("$GO" run ./scripts/ci/longtests $others)
halves=$("$GO" run ./scripts/ci/longtests -shards 2 $commands)
jobs=() status=0
while IFS= read -r half; do
	long -run "$half" $commands &
	jobs+=($!)
done <<<"$halves"
long -p $((2 * $(getconf _NPROCESSORS_ONLN) - 1)) -run "$tests" $others || status=1
for job in "${jobs[@]}"; do wait "$job" || status=1; done
((status == 0))

cd node/test/lab
gotest -timeout 40m -count=1 -short .

#!/usr/bin/env bash
# Looks for flaky tests. Usage: [ROUNDS=N] [SEED=N] scripts/ci/flake.sh FLAGS... PACKAGES...
#
# Each round runs all tests in random order while one busy loop per core competes for the CPU. The seed starts at SEED
# and increases by one each round. A seed reproduces the order of the tests, but not their timing.
set -uo pipefail
gotest=$(dirname "$0")/gotest.sh
: "${ROUNDS:=3}"
first=${SEED:-$((RANDOM * 32768 + RANDOM))}
log=$(mktemp)
loops=()
trap 'kill "${loops[@]}"; rm -f "$log"' EXIT
for ((i = $(getconf _NPROCESSORS_ONLN); i > 0; i--)); do
	while kill -0 $$; do :; done >/dev/null 2>&1 & # exits even if this script is killed
	loops+=($!)
done

failed=0
failures=''
for ((seed = first; seed < first + ROUNDS; seed++)); do
	echo "== round $((seed - first + 1)) of $ROUNDS, SEED=$seed"
	"$gotest" -count=1 -shuffle=$seed "$@" | tee "$log" || failed=$((failed + 1))
	failures+=$(awk -v seed=$seed 'sub(/^=== FAIL:/, "FAIL") {printf "\n%s SEED=%s", $0, seed}' "$log")
done

echo "$failures"
echo "rounds: $((ROUNDS - failed)) passed, $failed failed"
((failed == 0 && ROUNDS > 0))

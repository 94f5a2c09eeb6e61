#!/usr/bin/env bash
# Runs Makefile targets in sequence, continuing after failures, and prints a summary table.
#
#	scripts/ci/parts.sh TARGET... [--idle TARGET...]
#
# Targets after --idle run in the background at the lowest priority, using spare CPU time, so they must not depend on
# real time. Their output is printed last. The exit status is 1 if any target fails. With CI=true, a target fails if
# it skips a test, unless a flag such as -short requested the skip.
set -uo pipefail
cd "$(dirname "$0")/../.."
dir=$(mktemp -d) || exit
trap 'rm -rf "$dir"' EXIT
trap 'exit 130' INT

# run TARGET runs a target and adds its row to the table. gotest.sh lists each test that could not run, and the other
# test runners report "NAME: N passed, N failed, N skipped".
run() {
	local name=${1#part-} begun=$SECONDS result=passed skipped
	echo "== $name"
	make --no-print-directory "$1" 2>&1 | tee "$dir/$1.log" || result=FAILED
	[[ $result == FAILED ]] || ! grep -qx '[^ ]*: inconclusive' "$dir/$1.log" || result=inconclusive
	skipped=$(awk '/^=== SKIP: / {n++}
		/^[^ ]+ [0-9]+ passed, [0-9]+ failed, [0-9]+ skipped/ {n += $6}
		END {print n + 0}' "$dir/$1.log")
	[[ $skipped == 0 || ${CI:-} != true ]] || result=FAILED
	((skipped == 0)) || result+=", $skipped skipped"
	row "$name" "$result" $((SECONDS - begun)) >>"$dir/table"
}

row() { printf '%-14s %-28s %5d.%d\n' "$1" "$2" $(($3 / 60)) $(($3 % 60 / 6)); }

targets=()
while (($#)) && [[ $1 != --idle ]]; do
	targets+=("$1")
	shift
done
((${#targets[@]})) || { echo "usage: $0 TARGET... [--idle TARGET...]" >&2; exit 1; }
(
	trap 'exit 130' INT
	(($#)) && renice -n 19 -p $BASHPID >/dev/null
	for target in "${@:2}"; do run "$target"; done
) >"$dir/idle" &
for target in "${targets[@]}"; do run "$target"; done
wait
cat "$dir/idle"

passed=$(grep -c '^[^ ]* *passed' "$dir/table")
all=$((${#targets[@]} + ($# ? $# - 1 : 0)))
printf '\n%-14s %-28s %7s\n' part result minutes
cat "$dir/table"
skips=$(grep -q skipped "$dir/table" && echo ', with skips')
row all "$passed of $all passed$skips" $SECONDS
inconclusive=$(grep -c '^[^ ]* *inconclusive' "$dir/table") # only if the target itself tolerates that
((passed + inconclusive == all))

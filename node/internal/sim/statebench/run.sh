#!/usr/bin/env bash
# Runs statebench for `make bench-state`, and passes its arguments on. If BEFORE names a commit, it also builds the
# current benchmark against that commit, and runs both at the same time, so that the machine's noise affects both.
# That commit must contain package statemachine.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
go=${GO:-go}
package=node/internal/sim/statebench

"$go" build -o bin/statebench "./$package"
[[ -n ${BEFORE:-} ]] || exec bin/statebench "$@"

old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$BEFORE" | tar -x -C "$old" --exclude "$package"
cp -R "$package" "$old/$package"
"$go" -C "$old" build -o statebench "./$package"

"$old/statebench" "$@" >"$old/result" &
echo '== now'
bin/statebench "$@"
wait $!
echo "== $BEFORE"
cat "$old/result"

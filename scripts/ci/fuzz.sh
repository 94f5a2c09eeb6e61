#!/usr/bin/env bash
# Runs each fuzz target in turn. Usage: scripts/ci/fuzz.sh TIME_PER_TARGET
set -euo pipefail
cd "$(dirname "$0")/../.."
time=${1:-30s}

# Find the targets with grep, because `go test -list` would have to build the tests of every package.
mapfile -t found < <(grep -rHo --include='*_test.go' --exclude-dir=scripts --exclude-dir=dist '^func Fuzz[A-Za-z0-9_]*' . | sort)
((${#found[@]} > 0)) || { echo "no fuzz targets" >&2; exit 1; }
for line in "${found[@]}"; do
	pkg=$(dirname "${line%%:*}")
	target=${line##*func }
	echo "== $pkg $target"
	go -C "$pkg" test -run '^$' -fuzz "^$target\$" -fuzztime "$time" . # the package may be in a module of its own
done

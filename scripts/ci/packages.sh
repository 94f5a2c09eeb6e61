#!/usr/bin/env bash
# Prints a list of directories to test, one per line. Usage: scripts/ci/packages.sh LIST
#
#	quick    the packages for `make test` and `make flake`
#	slow     all other packages, except for the full-node simulator, which `make sim-test` runs in full
#	race     the packages whose short tests `make test-release` runs under the race detector
#	sim      the simulators, except for the full-node simulator, which takes its own flags
#	long     the packages whose tests -short skips or shortens, except for the simulators
#	faults   the packages that contain mutation tests
#	modules  the nested Go modules, except for the linter's
#
# The script fails if the list is empty or a name below matches no package, so that a rename cannot go unnoticed.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Go starts the tests in the order of its arguments, so these packages come first: their tests mostly wait, and would
# otherwise leave the CPU idle at the end.
slowest=(
	./raftify/driver ./node/test/cli ./node/test/e2e/doctest ./raftify/example
	./node/test/e2e ./node/test/e2e/monitoring
)
# These packages are slow to build, and are left to .ci/run: the full-node simulator, the election search, the examples
# and most tools.
ci_only=(
	./node/test/sim ./node/test/e2e/year/... ./raftify/internal/explore ./cmd/example/...
	./node/test/e2e ./node/test/e2e/monitoring ./node/test/bridge/wallettest
	./scripts/ci ./node/test/compat ./scripts/ci/doclinks ./scripts/ci/longtests ./scripts/systemd
)
# The race detector has nothing to find in these packages, whose code is single-threaded. `make test` covers them.
serial=(
	./raftify/core ./raftify/raftifytest ./node/internal/consensus/replication ./node/test/sim/protocol
	./node/test/e2e/doctest ./node/test/mutants
)
simulators=(./node/test/sim/protocol ./raftify/raftifytest ./raftify/internal/explore)

# list PATTERN... prints the directories of the matching packages. It fails if a directory does not exist.
list() { "${GO:-go}" list -find "$@" | sed 's|^github.com/baton-ha/baton/|./|'; }

# except PATTERN... prints all packages except those that match the patterns.
except() {
	local excluded
	excluded=$(list "$@") || return
	list "${slowest[@]}" ./... | grep -vxF "$excluded"
}

# slow is defined as the rest, so that a package that leaves `make test` still runs in .ci/run.
slow() {
	local quick
	quick=$(except "${ci_only[@]}") || return
	except $quick ./node/test/sim
}

long() {
	except "${simulators[@]}" ./node/test/sim | while read -r dir; do
		if grep -qs 'testing\.Short()' "$dir"/*_test.go; then echo "$dir"; fi
	done
}

faults() {
	grep -rlx --include='*_test.go' '//go:build faults' ./raftify ./blockstore ./node | sed 's|/[^/]*$||' | sort -u
}

modules() {
	find . \( -path ./bin -o -path ./scripts/ci/lint -o -name '.?*' -o -name node_modules \) -prune \
		-o -path './*/go.mod' -print | sed 's|/go.mod$||' | sort
}

case ${1:-} in
quick) except "${ci_only[@]}" ;;
race) except "${serial[@]}" ;;
sim) list "${simulators[@]}" ;;
slow | long | faults | modules) "$1" ;;
*) echo "usage: $0 quick|slow|race|sim|long|faults|modules" >&2 && false ;;
esac | grep . || {
	echo "packages: cannot list '${1:-}'" >&2
	exit 1
}

# shellcheck shell=bash
# Each script in scripts/ci/steps is the recipe of the make target with the same name, and starts by sourcing this file.
# The scripts run in the repository root, and take GO, GOFLAGS, CGO_ENABLED, TAGS and MUTANTFLAGS from the Makefile.
#
# Tests that build binaries run with -count=1, because Go's test cache does not track the sources of those binaries.
set -euo pipefail
: "${MUTANTFLAGS:?run this script through make, which sets the build flags}"
root=$PWD

gotest() { "$root/scripts/ci/gotest.sh" "$@"; }

# uninstrumented lists dependencies that only compute, and that the race detector would slow down the most. Never add a
# package that synchronizes our goroutines: the detector would miss its atomic operations and report false races.
uninstrumented=(
	crypto/internal/fips140/{edwards25519/...,nistec/...,mlkem,sha3}
	github.com/oasisprotocol/curve25519-voi/{curve,internal}/...
	filippo.io/edwards25519/...
	github.com/decred/dcrd/dcrec/secp256k1/...
	golang.org/x/crypto/{scrypt,sha3}
	modernc.org/sqlite/lib
)

# racetest is gotest with the race detector.
racetest() {
	local package flags=()
	for package in "${uninstrumented[@]}"; do
		flags+=("-gcflags=$package=-dwarf=false -race=false")
	done
	# Uninstrumented packages would call the size-specialized allocators, which do not tell the detector about reused
	# memory, so it would report races with that memory's previous owner.
	CGO_ENABLED=1 GOEXPERIMENT=nosizespecializedmalloc gotest -race "${flags[@]}" "$@"
}

# module_packages prints the directories of the packages in the current module, such as ./internal/report.
module_packages() {
	"$GO" list -find -f '{{.Dir}}' ./... | while IFS= read -r dir; do echo ".${dir#"$PWD"}"; done
}

# new_packages prints those of module_packages that contain a new Go file (see newfiles.sh). In a nested module,
# `make lint` analyzes these packages and `make vet` the others, because each tool also analyzes all dependencies.
new_packages() {
	local new all
	new=$("$root/scripts/ci/newfiles.sh" '*.go' | sed 's|^|./|; s|/[^/]*$||') || return
	all=$(module_packages) || return
	grep -xF "$new" <<<"$all" || true
}

# test_mutants FLAG... checks that ordinary tests fail with the mutants whose names match the regular expression MUTANT.
test_mutants() {
	GOFLAGS="$GOFLAGS -tags=$TAGS,faults" "$GO" run ./node/test/mutants -test "${MUTANT:-.}" "$@" bin/_mutants
}

# record FLAG... runs the election and replication code in the simulator, and writes a trace of each run for
# raftify/proof/replay.js to check against the specification.
record() { "$GO" test -vet=off -count=1 -timeout 60m ./node/test/sim/protocol "$@"; }

# chaos FLAGS runs `make chaos` for three minutes, and reports the result in the form that parts.sh counts.
chaos() { make chaos CHAOS=node/test/chaos/run.sh DURATION=3m CHAOSFLAGS="$1"; }

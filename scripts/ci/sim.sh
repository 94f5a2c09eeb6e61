#!/usr/bin/env bash
# Runs the simulators for `make sim`, and continues after a failure. It reads these variables:
#
#	SIMS      the simulators to run (default: election protocol nodes operator attacker dated promises)
#	SEEDS     the seeds, as FROM-TO (default: derived from DATE, so that each day tests new seeds)
#	DATE      the day whose seeds to run (default: today in UTC); the seeds of 20261230 start at 20261230000001
#	COUNT     the number of that day's seeds to run (default: depends on the simulator)
#	SIMFLAGS  flags for the selected simulators, such as '-for 60s -log' for nodes
set -euo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
day=${DATE:-$(date -u +%Y%m%d)}
all='election protocol nodes operator attacker dated promises'

# simulate DEFAULT_COUNT ARGUMENT... runs `go test` with the selected seeds.
simulate() {
	local seeds=${SEEDS:-$((day * 1000000 + 1))-$((day * 1000000 + ${COUNT:-$1}))}
	echo "== make sim SIMS=$sim SEEDS=$seeds"
	# shellcheck disable=SC2086 # SIMFLAGS is a list of arguments
	"$go" test -vet=off -count=1 -timeout 0 -v "${@:2}" -seeds "$seeds" ${SIMFLAGS:-}
}

# simulate_nodes DEFAULT_COUNT FLAG... simulates complete nodes. It uses a patched Go runtime, so that the same seed
# always produces the same run. The first build takes minutes, because it recompiles the standard library.
simulate_nodes() {
	"$go" run ./node/test/sim/virtual bin/_virtual || return
	if [[ ${SIMFLAGS:-} == *-break* ]]; then # add the switches that disable protocol rules
		"$go" run ./node/test/mutants bin/_virtual bin/_virtual/overlay.json || return
	fi
	simulate "$1" -overlay bin/_virtual/overlay.json ./node/test/sim -patched "${@:2}"
}

failed=''
for sim in ${SIMS:-$all}; do
	case $sim in
	election) simulate 30000 ./raftify/raftifytest -run '^TestSeeds$' ;;
	protocol) simulate 10000 ./node/test/sim/protocol -run '^TestSimulation$' ;;
	nodes) simulate_nodes 300 -run '^Test(SameCourse|Simulation)$' -for 35s ;;
	operator | attacker | dated | promises) simulate_nodes 100 -run '^TestSimulation$' "-$sim" ;;
	*) echo "sim: unknown simulator $sim: want one of $all" >&2 && false ;;
	esac || failed+=" $sim"
done
[[ -z $failed ]] || { echo "sim: failed:$failed" >&2; exit 1; }

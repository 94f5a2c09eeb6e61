#!/usr/bin/env bash
# Runs the simulators with more fixed seeds than `make sim-test`, and the exhaustive election search.
. scripts/ci/lib.sh

simulators=$(scripts/ci/packages.sh sim)
# shellcheck disable=SC2086 # a list of packages
gotest -timeout 60m $simulators
gotest -timeout 60m ./node/test/sim -seeds 1-40
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -operator -seeds 1-40
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -attacker -seeds 1-20
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -dated -seeds 1-20
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -promises -seeds 1-20

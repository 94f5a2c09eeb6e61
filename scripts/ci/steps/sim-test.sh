#!/usr/bin/env bash
# Runs the simulators with fixed seeds, and the exhaustive election search. .ci/run runs this step at the lowest
# priority, so its tests must not depend on real time, and may take much longer.
. scripts/ci/lib.sh

simulators=$(scripts/ci/packages.sh sim)
gotest -timeout 60m $simulators
gotest -timeout 60m ./node/test/sim -seeds 1-40
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -operator -seeds 1-40
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -attacker -seeds 1-20
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -dated -seeds 1-20
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -promises -seeds 1-20

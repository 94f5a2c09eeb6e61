#!/usr/bin/env bash
# Runs the simulators' scenarios, and a few fixed seeds of each simulator. part-sim.sh runs more seeds. .ci/run runs
# this step at the lowest priority, so its tests must not depend on real time, and may take much longer.
. scripts/ci/lib.sh

gotest -timeout 60m ./raftify/raftifytest -seeds 1-1000
# -seeds would also raise the number of seeds of TestRejections, so only TestSimulation gets that flag.
gotest -timeout 60m -skip '^TestSimulation$' ./node/test/sim/protocol
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim/protocol -seeds 1-300
gotest -timeout 60m ./node/test/sim -seeds 1-8
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -operator -seeds 1-4
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -attacker -seeds 1-8
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -dated -seeds 1-10
gotest -timeout 60m -run '^TestSimulation$' ./node/test/sim -promises -seeds 1-8

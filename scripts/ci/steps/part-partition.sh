#!/usr/bin/env bash
# Partitions a cluster of five real nodes, with the leader on either side.
. scripts/ci/lib.sh

make chaos-build
# CI machines are often too busy to judge every fault. `make acceptance` requires the same run to be conclusive.
ALLOW_INCONCLUSIVE=true node/test/chaos/run.sh --baton bin/baton --nodes 5 \
	--only leader-in-minority,leader-in-majority --duration 15s --overlap 0 --election-timeout 1s

#!/usr/bin/env bash
# Tests the bridge and its contract on go-ethereum.
. scripts/ci/lib.sh

scripts/ci/setup.sh npm
cd node/modules/bridge/evmtest
gotest -count=1 ./...

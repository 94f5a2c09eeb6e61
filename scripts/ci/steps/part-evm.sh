#!/usr/bin/env bash
# Tests the bridge and its contract on go-ethereum.
. scripts/ci/lib.sh

cd node/test/bridge/evmtest
gotest -count=1 ./...

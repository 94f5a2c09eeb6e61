#!/usr/bin/env bash
# Tests the status page, the TypeScript and Python clients, and exactly-once payments under faults.
. scripts/ci/lib.sh

make build
"$GO" build -o bin/ ./node/test/browser/testshop ./node/test/browser/notes ./node/test/bridge/wallettest
"$GO" build -o bin/ ./cmd/example/payer ./node/test/browser/earlyshop ./node/test/browser/addindex
node/test/browser/run.sh
node/test/browser/run.sh clients
node/test/browser/run.sh payments

#!/usr/bin/env bash
# Tests baton-validator and the benchmarks, the two modules that depend on CometBFT.
. scripts/ci/lib.sh

scripts/ci/setup.sh systemd postgres strace
(cd cmd/validator && gotest -count=1 ./...)
(cd node/test/bench && gotest -count=1 ./...)

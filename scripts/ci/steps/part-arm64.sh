#!/usr/bin/env bash
# Runs the demo and a mixed amd64/arm64 cluster under QEMU.
. scripts/ci/lib.sh

scripts/ci/setup.sh qemu
gotest -count=1 -timeout 60m -run '^TestARM64$' ./node/test/e2e -arm64

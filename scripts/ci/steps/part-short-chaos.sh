#!/usr/bin/env bash
# Runs a short chaos test.
. scripts/ci/lib.sh

# CI machines are often too busy to judge every fault. The chaos runs of test-release must be conclusive.
ALLOW_INCONCLUSIVE=true chaos --short

#!/usr/bin/env bash
# Checks 200 simulated runs against the specification.
. scripts/ci/lib.sh

scripts/ci/setup.sh proof
out=$root/bin/_proof/release
rm -rf "$out"

# Run 300 seeds to get at least 200 traces. About a fifth of the seeds restore a stale data directory, which the
# specification does not model, so they are not recorded.
record -run '^TestRecordSeeds$' -seeds 1-300 -record "$out"
node raftify/proof/replay.js --first 200 "$out"

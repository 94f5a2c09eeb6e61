#!/usr/bin/env bash
# Checks the proof of the specification, and replays simulated runs against it (see raftify/proof).
. scripts/ci/lib.sh

scripts/ci/setup.sh proof
out=$root/bin/_proof
rm -rf "$out"
node raftify/proof/translate.test.js
node raftify/proof/prove.js "$out/claims"
record -run '^TestRecordSeeds$' -seeds 1-100 -record "$out/seeds"

# Generate a separate overlay, so that `make mutation-test` can run at the same time.
"$GO" run ./node/test/mutants "$out/overlay"
record -tags "$TAGS,faults" -overlay "$out/overlay/overlay.json" \
	-run '^TestRecordMutants$/^02_reconfigured_twice' -record "$out/mutants"

node raftify/proof/replay.js --shortest 10 --mutant "$out/mutants/02_reconfigured_twice.json" "$out/seeds"

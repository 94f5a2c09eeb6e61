#!/usr/bin/env bash
# Runs golangci-lint on the mutation tests. It does not support overlays, so we lint a patched copy of the tree.
. scripts/ci/lib.sh

export GOGC=300
faults=${FAULTS:-$(scripts/ci/packages.sh faults)}
rm -rf bin/_lint
mkdir -p bin/_lint/scripts/ci/lint
cp -R go.mod go.sum blockstore cmd config node raftify bin/_lint
cp scripts/ci/golangci.sh bin/_lint/scripts/ci
cp scripts/ci/lint/{go.mod,go.sum,golangci.yml} bin/_lint/scripts/ci/lint
"$GO" run ./node/test/mutants bin/_lint
# shellcheck disable=SC2086 # a list of packages
(cd bin/_lint && scripts/ci/golangci.sh run --disable lll --build-tags "$TAGS,faults" $faults ./node/cli/runcmd)
rm -rf bin/_lint

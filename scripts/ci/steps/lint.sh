#!/usr/bin/env bash
# Checks the links in comments and guides, and runs golangci-lint.
. scripts/ci/lib.sh

export GOGC=300
"$GO" run ./scripts/ci/doclinks
scripts/ci/golangci.sh run ./...

# The config's exclusions for cmd/ do not match paths inside the validator's separate module, so we pass --disable.
(cd cmd/validator && ../../scripts/ci/golangci.sh run --disable forbidigo,contextcheck ./...)

# golangci-lint does not support overlays, so we lint the mutation tests in a patched copy of the tree.
faults=${FAULTS:-$(scripts/ci/packages.sh faults)}
rm -rf bin/_lint
mkdir -p bin/_lint/scripts/ci
cp -R go.mod go.sum blockstore cmd config node raftify bin/_lint
cp -R scripts/ci/lint scripts/ci/golangci.sh bin/_lint/scripts/ci
"$GO" run ./node/test/mutants bin/_lint
(cd bin/_lint && scripts/ci/golangci.sh run --disable lll --build-tags "$TAGS,faults" $faults ./node/cli/runcmd)
rm -rf bin/_lint

#!/usr/bin/env bash
# Checks the links in comments and guides, and runs golangci-lint.
. scripts/ci/lib.sh

export GOGC=300
"$GO" run ./scripts/ci/doclinks
scripts/ci/golangci.sh run ./...

# The config's exclusions for cmd/ do not match paths inside the validator's separate module, so we pass --disable.
(cd cmd/validator && ../../scripts/ci/golangci.sh run --disable forbidigo,contextcheck ./...)

# golangci-lint cannot analyze the mutation tests without a patched copy of the tree (part-lint-faults.sh), so here it
# only checks their formatting. `make vet` checks their code.
tagged=$(grep -rlx --include='*.go' '//go:build faults' raftify blockstore node)
scripts/ci/golangci.sh fmt --diff $tagged

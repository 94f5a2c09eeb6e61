#!/usr/bin/env bash
# Tests the Debian packages and the other release artifacts.
. scripts/ci/lib.sh

cd scripts/deb
gotest -count=1 -timeout 60m ./...

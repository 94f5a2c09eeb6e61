#!/usr/bin/env bash
# Tests backup and restore with a real object store.
. scripts/ci/lib.sh

cd node/modules/s3/s3test
gotest -count=1 ./...

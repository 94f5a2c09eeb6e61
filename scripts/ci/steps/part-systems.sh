#!/usr/bin/env bash
# Cross-compiles baton and the raftify example for each of PLATFORMS.
. scripts/ci/lib.sh

for platform in ${PLATFORMS:-linux/arm64 darwin/arm64 freebsd/amd64}; do
	echo "== $platform"
	GOOS=${platform%/*} GOARCH=${platform#*/} "$GO" build ./cmd/baton ./raftify/example
done

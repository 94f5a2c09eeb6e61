#!/usr/bin/env bash
# Tests the module of build.sh with its own versions of the dependencies, and in one program with hashicorp/raft.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
go=${GO:-go}
module=github.com/baton-ha/baton/raftify
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

"$here/build.sh" "$dir"
cd "$dir/raftify"
"$go" mod tidy -diff
"$go" test -short -vet=off ./example
"$go" test -short -vet=off -run 'Gossip|Key|Attack' ./driver
find . -name '*_test.go' -delete
"$go" vet -stdversion ./... # nothing is newer than the go line

versions() {
	"$go" list -m go github.com/hashicorp/raft github.com/prometheus/client_golang github.com/spf13/cobra
}

# The two releases need incompatible versions of go-metrics.
for raft in v1.7.3 v1.8.0; do
	mkdir "$dir/$raft"
	cd "$dir/$raft"
	cp "$here/testdata/both.go" .
	echo 'module example.com/both' >go.mod
	"$go" mod edit -go 1.25.0 -require "github.com/hashicorp/raft@$raft" \
		-require github.com/prometheus/client_golang@v1.19.0 -require github.com/spf13/cobra@v1.8.0
	before=$(GOFLAGS=-mod=mod versions)
	"$go" mod edit -require "$module@v0.0.0" -replace "$module=../raftify"
	after=$(GOFLAGS=-mod=mod versions)
	if [ "$before" != "$after" ]; then
		printf 'the import changes\n%s\nto\n%s\n' "$before" "$after" >&2
		exit 1
	fi
	"$go" mod tidy
	"$go" run .
	echo "ok beside hashicorp/raft $raft"
done

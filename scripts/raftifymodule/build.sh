#!/usr/bin/env bash
# Writes raftify as a module of its own to DIR/raftify. Usage: build.sh DIR
#
# The repository has no raftify/go.mod: a replace directive is not inherited, so each program that builds on a checkout
# of baton would need two.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=${1:?usage: build.sh DIR}/raftify
if [ -e "$out" ] && [ ! -e "$out/go.mod" ]; then
	echo "$out exists and is no module: choose another directory" >&2
	exit 1
fi
rm -rf "$out"
mkdir -p "$out"
cp -R "$here/../../raftify/." "$here/../../LICENSE" "$out"
cp "$here/raftify.mod" "$out/go.mod"
cp "$here/raftify.sum" "$out/go.sum"
rm "$out/protocol_test.go" # reads the whole repository

#!/usr/bin/env bash
# Runs golangci-lint in the current directory, with the version and the configuration from scripts/ci/lint.
# Usage: scripts/ci/golangci.sh COMMAND ARGUMENT...
set -euo pipefail
lint=$(cd "$(dirname "$0")/lint" && pwd)
exec "${GO:-go}" tool -modfile="$lint/go.mod" golangci-lint "$1" --config "$lint/golangci.yml" "${@:2}"

#!/usr/bin/env bash
# Installs missing tools for the build and the tests. It does not change installed tools.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}

if ! command -v "$go" >/dev/null; then
	echo "setup: no Go toolchain: install Go $(awk '$1 == "go" {print $2}' go.mod) or newer and put it on PATH" >&2
	exit 1
fi

# The race detector needs cgo, and cgo a C compiler.
cc=$("$go" env CC)
if ! command -v "${cc%% *}" >/dev/null; then
	if [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
		apt-get update -qq
		DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends gcc libc6-dev
	else
		echo "setup: no C compiler ($cc) for the race detector: install gcc" >&2
		exit 1
	fi
fi

# Tests run the files of scripts/balancers and scripts/monitoring, and the commands of the documents. Without these
# programs they are skipped, which CI does not accept.
if [ "${CI:-}" = true ] && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
	if ! hash haproxy nginx curl jq openssl ip prometheus promtool 2>/dev/null; then
		apt-get update -qq
		DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
			haproxy nginx-light curl jq openssl iproute2 prometheus
	fi
	if ! compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || ! hash psql sqlite3 2>/dev/null; then # for the index
		apt-get update -qq
		DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends postgresql sqlite3
	fi
fi

"$go" mod download

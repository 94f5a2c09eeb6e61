#!/usr/bin/env bash
# run.sh                tests the status page of real nodes in Chromium
# run.sh clients        tests the TypeScript and Python clients, and the page's data view and behaviour in outages
# run.sh payments       tests exactly-once payments under faults (needs user namespaces)
# run.sh picture        writes node/docs/failover.png
#
# `make test-release PART=browser` builds bin/baton and the other programs that the tests start, and runs all three.
#
# The script needs Node.js 26, and installs the npm packages in package-lock.json. When run as root on Debian, it also
# installs whichever of these are missing: Chromium, HAProxy, nginx, PostgreSQL, sqlite3, ip and Python's cryptography. If
# it cannot install them, the test is reported as skipped (or as failed, with CI=true).
set -uo pipefail
cd "$(dirname "$0")"

unable() {
	if [[ "${CI:-}" == true ]]; then
		echo "browser: 0 passed, 1 failed, 0 skipped: $1"
		exit 1
	fi
	echo "browser: 0 passed, 0 failed, 1 skipped: $1"
	exit 0
}

find_chromium() {
	local name
	for name in ${CHROMIUM:+"$CHROMIUM"} chromium chromium-browser google-chrome-stable google-chrome; do
		command -v "$name" && return
	done
	return 1
}

find_python() {
	local name
	for name in python3 /usr/bin/python3; do
		"$name" -c 'import cryptography' 2>/dev/null && command -v "$name" && return
	done
	return 1
}

command -v npm >/dev/null || unable "install Node.js 26"

missing=()
if [[ "${1:-}" == clients ]]; then
	PATH=$PATH:/usr/sbin
	find_python >/dev/null || missing+=(python3-cryptography)
	command -v haproxy >/dev/null || missing+=(haproxy)
	command -v nginx >/dev/null || missing+=(nginx-light)
	compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || command -v initdb >/dev/null || missing+=(postgresql)
fi
[[ "${1:-}" != payments ]] || command -v sqlite3 >/dev/null || missing+=(sqlite3)
[[ "${1:-}" != payments ]] || command -v ip >/dev/null || missing+=(iproute2)
find_chromium >/dev/null || missing+=(chromium)
if ((${#missing[@]})); then
	[[ $(id -u) == 0 ]] && command -v apt-get >/dev/null || unable "install ${missing[*]}"
	apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null ||
		unable "apt-get could not install ${missing[*]}"
fi
CHROMIUM=$(find_chromium) || unable "Chromium was not found"
export CHROMIUM

install_packages() {
	cmp -s "$1/package-lock.json" "$1/node_modules/.installed" && return
	(cd "$1" && npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel=error) ||
		unable "npm could not install the packages in $1/package-lock.json"
	cp "$1/package-lock.json" "$1/node_modules/.installed"
}

install_packages .
(($#)) || exec node test.mjs
[[ $1 != picture ]] || exec node picture.mjs

client=../../client/typescript
install_packages $client
npm --prefix $client run --silent build || exit
if [[ $1 == payments ]]; then
	# The namespaces give the test a network that it can partition, and kill all its processes when it exits.
	isolated=(unshare --map-root-user --net --pid --kill-child --mount-proc)
	"${isolated[@]}" true || unable "the test needs user namespaces"
	exec "${isolated[@]}" node --test-reporter=spec payments.mjs
fi
PYTHON=$(find_python) exec node --test --test-concurrency=1 --test-reporter=spec $client/test/*.test.mjs ./*.test.mjs

#!/usr/bin/env bash
# Installs the programs that a group of tests needs. Usage: scripts/ci/setup.sh GROUP...
#
# Installing requires root and apt-get. Without them, the script only lists the missing packages, and the tests that
# need them are skipped (or fail, with CI=true). Programs that are already installed are left alone.
# Go and Node.js are prerequisites, because Debian's versions are too old. The linters also need micromamba.
set -euo pipefail
missing=()
npm_projects=''
linters=false

# need PROGRAM [PACKAGE]
need() { command -v "$1" >/dev/null || missing+=("${2:-$1}"); }

# Debian keeps the server's programs out of PATH.
need_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql); }

for group; do
	case $group in
	race) # the race detector needs cgo
		cc=$("${GO:-go}" env CC)
		command -v "${cc%% *}" >/dev/null || missing+=(gcc libc6-dev)
		;;
	tools) # for testing the load balancers, alerts, systemd units, index, fsyncs and documented commands
		for program in curl haproxy jq openssl prometheus python3 sqlite3 strace; do need $program; done
		need ip iproute2
		need nft nftables
		need nginx nginx-light
		need psql postgresql-client
		need systemd-analyze systemd
		need_postgres
		;;
	lab)
		need mmdebstrap
		need mkfs.ext4 e2fsprogs
		need mkfs.xfs xfsprogs
		need python3
		need ssh-keygen openssh-client
		[[ -e /usr/share/keyrings/debian-archive-keyring.gpg ]] || missing+=(debian-archive-keyring)
		need ip iproute2
		;;
	ansible) need ansible-playbook ansible-core && need ansible-lint ;;
	postgres) need_postgres ;;
	features) # for the benchmark
		need_postgres
		/usr/bin/python3 -c 'import cryptography' 2>/dev/null || missing+=(python3-cryptography)
		;;
	qemu) need qemu-aarch64 qemu-user ;; # unlike qemu-user-static, it registers nothing in binfmt_misc
	strace) need strace ;;
	systemd) need systemd-analyze systemd ;;
	proof)
		for program in z3 cvc5; do need $program; done
		npm_projects+=' raftify/proof'
		;;
	lint)
		npm_projects+=' scripts/ci/lint node/client/typescript'
		linters=true
		;;
	*)
		echo "setup: unknown group $group" >&2
		exit 1
		;;
	esac
done

if ((${#missing[@]} > 0)) && [[ $(id -u) == 0 ]] && command -v apt-get >/dev/null; then
	apt-get update -qq
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
elif ((${#missing[@]} > 0)); then
	echo "setup: some tests need these packages: ${missing[*]}" >&2
fi

# The remaining tools are installed inside the repository, which needs no root. A copy of the file that pins their
# versions records what is installed.
cd "$(dirname "$0")/../.."
for dir in $npm_projects; do
	if command -v npm >/dev/null && ! cmp -s "$dir/package-lock.json" "$dir/node_modules/.installed"; then
		(cd "$dir" && npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel=error)
		cp "$dir/package-lock.json" "$dir/node_modules/.installed"
	fi
done

# Debian 12 has no Ruff, and only old versions of ShellCheck and mypy, so these come from conda-forge.
environment=scripts/ci/lint/environment.yml
if $linters && command -v micromamba >/dev/null && ! cmp -s $environment bin/_linters/.installed; then
	rm -rf bin/_linters
	micromamba create --quiet --yes --prefix "$PWD/bin/_linters" --file $environment
	cp $environment bin/_linters/.installed
fi

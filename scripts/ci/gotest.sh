#!/usr/bin/env bash
# Runs `go test` under gotestsum. Usage: scripts/ci/gotest.sh FLAGS... PACKAGES...
#
# The summary lists only the tests that could not run, for example because they need root or a missing tool. A skip
# whose reason names a flag, such as "too long for -short" or "only with -gaia", was requested by the caller, and is
# only counted in the last line. The script fails if the flags leave no test to run.
#
# Set GOTESTSUM_JSONFILE to save the events of `go test -json`, which include the duration of each test.
set -euo pipefail

# gotestsum has its own module file, so that applications do not inherit its dependencies. Go caches the binary.
gotestsum=$(CGO_ENABLED=0 go -C "$(dirname "$0")/../.." tool -modfile=scripts/ci/lint/gotestsum.mod -n gotestsum)

# filter_skips copies gotestsum's output without the requested skips. A skip's reason is the last message that it logs.
filter_skips() {
	local line skip='' reason='' requested=0 total=0
	while IFS= read -r line; do
		if [[ $skip && $line != '=== '[SFE]* && $line != 'DONE '* ]]; then
			[[ $line != *.go:[0-9]*': '* ]] || reason=$line
			continue
		elif [[ $reason =~ (for|with)\ -[a-z] ]]; then
			requested=$((requested + 1))
		elif [[ $skip ]]; then
			printf '%s\n%s\n\n' "$skip" "$reason"
		fi
		skip='' reason=''
		case $line in
		'=== Skipped') continue ;;
		'=== SKIP: '*) skip=$line && continue ;;
		'DONE '[0-9]*' tests'*)
			read -r _ total _ <<<"$line"
			((total > requested)) || echo 'no test was run'
			;;
		esac
		printf '%s\n' "$line"
	done
	((total > requested))
}

# Skip vet, because `make lint` and `make vet` run those checks. The tests spend much of their time waiting, so we run
# two packages per core. The caller's flags come later, and override these defaults.
defaults=(-vet=off -timeout 20m -p $((2 * $(getconf _NPROCESSORS_ONLN))))

"$gotestsum" --no-color --format-hide-empty-pkg --format-icons text -- "${defaults[@]}" "$@" | filter_skips

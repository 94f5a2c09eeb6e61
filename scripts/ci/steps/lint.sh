#!/usr/bin/env bash
# Checks the links in comments and guides, and runs golangci-lint.
. scripts/ci/lib.sh

export GOGC=300
"$GO" run ./scripts/ci/doclinks
scripts/ci/golangci.sh run ./...

# The config's exclusions for cmd/ do not match paths inside the validator's separate module, so we pass --disable.
(cd cmd/validator && ../../scripts/ci/golangci.sh run --disable forbidigo,contextcheck ./...)

# lint_new_files lints the new files of the current module. In the older files of the same packages, it reports only
# what `go vet` would. These modules are test rigs and tools, to which the product's rules on imports do not apply.
lint_new_files() {
	local packages exempt
	packages=$(new_packages)
	[[ $packages ]] || return 0
	echo "== $module"
	exempt=$(git ls-files '*.go' | grep -vxF "$("$root/scripts/ci/newfiles.sh" '*.go')" || true)
	"$root/scripts/ci/golangci.sh" run --disable forbidigo,contextcheck,depguard --issues-exit-code 0 \
		--show-stats=false --output.text.path stdout --output.text.print-issued-lines=false $packages |
		exempt=$exempt awk -F : 'BEGIN {split(ENVIRON["exempt"], files, "\n"); for (i in files) exempt[files[i]]}
			!($1 in exempt) || /\((govet|typecheck)\)$/ {print; failed = 1}
			END {exit failed}'
}
modules=$(scripts/ci/packages.sh modules)
for module in $modules; do
	[[ $module == ./cmd/validator ]] || (cd "$module" && lint_new_files)
done

# golangci-lint cannot analyze the mutation tests without a patched copy of the tree (part-lint-faults.sh), so here it
# only checks their formatting. `make vet` checks their code.
tagged=$(grep -rlx --include='*.go' '//go:build faults' raftify blockstore node)
scripts/ci/golangci.sh fmt --diff $tagged

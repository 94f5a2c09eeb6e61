#!/usr/bin/env bash
# Runs go vet on the code that `make lint` does not analyze: the mutation tests, and most packages of the nested
# Go modules.
. scripts/ci/lib.sh

faults=${FAULTS:-$(scripts/ci/packages.sh faults)}
"$GO" vet $MUTANTFLAGS $faults ./node/cli/runcmd

modules=$(scripts/ci/packages.sh modules)
for module in $modules; do
	[[ $module != ./cmd/validator ]] || continue # `make lint` analyzes all its packages
	echo "== $module"
	linted=$(cd "$module" && new_packages)
	all=$(cd "$module" && module_packages)
	packages=$(grep -vxF "$linted" <<<"$all") || continue
	"$GO" -C "$module" vet $packages
done

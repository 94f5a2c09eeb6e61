#!/usr/bin/env bash
# Runs go vet on the code that `make lint` does not analyze: the mutation tests and the nested Go modules.
. scripts/ci/lib.sh

faults=${FAULTS:-$(scripts/ci/packages.sh faults)}
"$GO" vet $MUTANTFLAGS $faults ./node/cli/runcmd

modules=$(scripts/ci/packages.sh modules)
for module in $modules; do
	echo "== $module"
	"$GO" -C "$module" vet ./...
done

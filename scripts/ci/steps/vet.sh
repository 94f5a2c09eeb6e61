#!/usr/bin/env bash
# Runs go vet on the nested Go modules. `make lint` covers the main module.
. scripts/ci/lib.sh

modules=$(scripts/ci/packages.sh modules)
for module in $modules; do
	echo "== $module"
	"$GO" -C "$module" vet ./...
done

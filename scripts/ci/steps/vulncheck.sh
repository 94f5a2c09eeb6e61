#!/usr/bin/env bash
# Checks all modules for known vulnerabilities, which needs access to vuln.go.dev. VULNFLAGS is passed to govulncheck.
. scripts/ci/lib.sh

# govulncheck has its own module file, so that updating it does not change the linter's dependencies.
"$GO" build -modfile=scripts/ci/lint/vuln.mod -o bin/govulncheck golang.org/x/vuln/cmd/govulncheck

modules=$(scripts/ci/packages.sh modules)
status=0
for module in . $modules; do
	echo "== $module"
	bin/govulncheck -C "$module" ${VULNFLAGS:-} ./... || status=1
done
exit $status

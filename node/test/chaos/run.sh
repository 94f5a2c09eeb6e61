#!/usr/bin/env bash
# Runs bin/baton-chaos with the given arguments. If the sandbox cannot be created, the run is reported as skipped,
# except when running as root on a CI machine that supports namespaces, where it is reported as failed.
# An inconclusive run exits with an error too, unless ALLOW_INCONCLUSIVE=true.
set -uo pipefail
cd "$(dirname "$0")/../../.."
bin/baton-chaos --out chaos-report "$@"
status=$?
case $status in
0) echo "chaos: 1 passed, 0 failed, 0 skipped" ;;
3)
	echo "chaos: inconclusive"
	[[ ${ALLOW_INCONCLUSIVE:-} == true ]] || exit "$status"
	;;
77)
	if [[ "${CI:-}" == true && $(id -u) == 0 ]] && unshare --net --pid --mount --fork true 2>/dev/null; then
		echo "chaos: 0 passed, 1 failed, 0 skipped: cannot create a sandbox, although this is root on a CI machine with namespaces"
		exit 1
	fi
	echo "chaos: 0 passed, 0 failed, 1 skipped"
	;;
*)
	echo "chaos: 0 passed, 1 failed, 0 skipped"
	exit "$status"
	;;
esac

#!/usr/bin/env bash
# Prints the new files below the current directory, one per line. Usage: scripts/ci/newfiles.sh [PATHSPEC...]
#
# A file is new if its path does not exist in the commit below, even if it is not committed yet. The older files are
# exempt from ShellCheck, Ruff, mypy and Oxlint, and in the nested Go modules other than the validator, from
# golangci-lint. Never move this commit, because that would exempt files that are checked today.
set -euo pipefail
baseline=539bb57dcddca52473e31b7d10cda45be1909827

git cat-file -e "$baseline" || {
	echo "newfiles: the linters need commit $baseline: use a full clone, or run 'git fetch --unshallow'" >&2
	exit 1
}
git -c core.quotePath=false diff --name-only --relative --no-renames --diff-filter=A "$baseline" -- "$@"
git -c core.quotePath=false ls-files --others --exclude-standard -- "$@"

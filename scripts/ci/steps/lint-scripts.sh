#!/usr/bin/env bash
# Checks the code that is not written in Go: it lints the new files (see scripts/ci/newfiles.sh), and type-checks the
# TypeScript client and the new Python and TypeScript files outside tests.
. scripts/ci/lib.sh

scripts/ci/setup.sh lint
config=scripts/ci/lint
client=node/client/typescript
PATH=$root/bin/_linters/bin:$root/$config/node_modules/.bin:$root/$client/node_modules/.bin:$PATH

shell=() python=() python_source=() javascript=() typescript_source=()
files=$(scripts/ci/newfiles.sh)
while IFS= read -r file; do
	[[ -f $file ]] || continue
	language=${file##*.}
	if [[ $(head -c 100 "$file" | tr -d '\0') =~ ^#![^[:cntrl:]]*[/\ ](bash|dash|sh|python|node) ]]; then
		language=${BASH_REMATCH[1]}
	fi
	case $language in
	bash | dash | sh) shell+=("$file") ;;
	python | py) python+=("$file") ;;
	node | js | [cm]js | jsx | ts | [cm]ts | tsx) javascript+=("$file") ;;
	esac
	case /$file in
	*/test/* | */tests/* | */testdata/* | */test_*.py | *_test.py | *.test.*) ;;
	"/$client"/src/*) ;; # its tsconfig.json includes these files
	*.ts | *.[cm]ts | *.tsx) typescript_source+=("$file") ;;
	*) [[ $language != py* ]] || python_source+=("$file") ;;
	esac
done <<<"$files"

passed=0 failed=0 skipped=0
# check PROGRAM ARGUMENT... runs a linter and counts the result.
check() {
	if ! command -v "$1" >/dev/null; then
		echo "$1 is not installed: install micromamba and Node.js 26, with which scripts/ci/setup.sh fetches it"
		skipped=$((skipped + 1))
	elif "$@"; then
		passed=$((passed + 1))
	else
		failed=$((failed + 1))
	fi
}

((${#shell[@]} == 0)) || check shellcheck --external-sources "${shell[@]}"
((${#python[@]} == 0)) || check ruff check --quiet --no-cache --config $config/ruff.toml "${python[@]}"
# mypy takes one file at a time, because it rejects two scripts with the same name.
for i in "${!python_source[@]}"; do check mypy --config-file $config/mypy.ini "${python_source[i]}"; done
((${#javascript[@]} == 0)) || check oxlint --deny-warnings --config $config/oxlint.jsonc "${javascript[@]}"
check tsc --noEmit --project $client
((${#typescript_source[@]} == 0)) || check tsc --noEmit --strict --module nodenext "${typescript_source[@]}"

echo "lint-scripts: $passed passed, $failed failed, $skipped skipped"
((failed == 0))

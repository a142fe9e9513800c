#!/usr/bin/env bash
# Lints every shell, Python and TypeScript file and every workflow that is not listed in scripts/lint/exempt.txt.
#
#   shell         ShellCheck
#   Python        ruff; mypy, except on tests
#   TypeScript    eslint and tsc; skipped without npm and Node.js 26 or later
#   workflows     actionlint; skipped without it or micromamba
#
# It also checks that debug assertions are on in the crates that need them, the form of match arms, and the manual's length.
#
# A language's tools are installed only if it has a file to lint. Installing a Debian package requires root.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/packages.sh
. scripts/test/common.sh

dashboard=src/addons/dashboard/web
max_manual_words=48000
failed=()

# Uses find, not git, because a source archive has no repository.
list_files() {
  find . \( -name .git -o -name node_modules -o -name .venv -o -path ./dist -o -name target \
    -o -path ./chaos-tests/fuzz/corpus -o -path ./chaos-tests/fuzz/artifacts \) -prune -o -type f -printf '%P\n' |
    grep -vxFf scripts/lint/exempt.txt | sort
}

# run NAME COMMAND...: records a failure and continues, so that one run reports all findings.
run() {
  echo "running $1"
  "${@:2}" || failed+=("$1")
}

lint_shell() {
  command -v shellcheck >/dev/null || install_packages shellcheck
  run shellcheck shellcheck --external-sources --source-path=SCRIPTDIR "$@"
}

lint_python() {
  local venv=$HOME/.cache/raftsman/lint-venv file sources=()
  if [ ! -x "$venv/bin/pip" ]; then
    install_packages python3-venv ca-certificates
    /usr/bin/python3 -m venv "$venv"
  fi
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement scripts/lint/requirements.txt
  run ruff "$venv/bin/ruff" check --no-cache "$@"
  for file in "$@"; do
    case /$file in
    /chaos-tests/* | */tests/* | */test_*.py | *_test.py | */conftest.py) ;;
    *) sources+=("$file") ;;
    esac
  done
  [ ${#sources[@]} -gt 0 ] || return 0
  # --follow-imports=silent hides errors in exempt files. --explicit-package-bases keeps scripts/types.py from shadowing the
  # standard library's module.
  run mypy "$venv/bin/mypy" --strict --follow-imports=silent --ignore-missing-imports --explicit-package-bases \
    --cache-dir=/dev/null "${sources[@]}"
}

lint_typescript() {
  local tools=scripts/lint/node_modules file in_dashboard='' standalone=()
  if ! command -v npm >/dev/null || ! node --eval 'process.exit(Number(process.versions.node.split(".")[0]) >= 26 ? 0 : 1)'; then
    skip "eslint and tsc: npm and Node.js 26 or later are required"
    return
  fi
  npm ci --prefix scripts/lint --no-audit --no-fund --loglevel=error
  run eslint "$tools/.bin/eslint" --config scripts/lint/eslint.config.mjs --max-warnings 0 "$@"
  for file in "$@"; do
    if [[ $file == "$dashboard"/* ]]; then in_dashboard=yes; else standalone+=("$file"); fi
  done
  if [ -n "$in_dashboard" ]; then
    npm ci --prefix "$dashboard" --no-audit --no-fund --loglevel=error
    run "tsc (dashboard)" npm run --prefix "$dashboard" --silent check
  fi
  if [ ${#standalone[@]} -gt 0 ]; then
    run tsc "$tools/.bin/tsc" --noEmit --strict --skipLibCheck --module preserve --jsx preserve \
      --typeRoots "$tools/@types" --types node "${standalone[@]}"
  fi
}

lint_workflows() {
  if ! can_install_conda_program actionlint; then
    skip "workflows: actionlint or micromamba is required"
    return
  fi
  install_conda_program actionlint actionlint=1.7.12
  run actionlint actionlint "$@"
}

# A `debug_assert!` in a crate that Cargo.toml does not list would never run.
check_debug_assertions() {
  local files file directory crate code=0
  files=$(grep '\.rs$' <<<"$1" | xargs -d '\n' grep -lE 'debug_assert(_eq|_ne)?!|debug_assertions|unsafe (\{|fn|impl)')
  if [ -z "$files" ]; then
    echo "the search for debug assertions found no file" >&2
    return 1
  fi
  while IFS= read -r file; do
    directory=$(dirname "$file")
    while [ ! -f "$directory/Cargo.toml" ]; do directory=$(dirname "$directory"); done
    crate=$(awk -F'"' '/^name = / { print $2; exit }' "$directory/Cargo.toml")
    if ! grep -qx "$crate.debug-assertions = true" Cargo.toml; then
      echo "$file needs debug assertions: turn them on for $crate in Cargo.toml" >&2
      code=1
    fi
  done <<<"$files"
  return $code
}

# `=> drop(call())` and `=> _ = call()` only save braces, and suggest that something is released or ignored.
check_match_arms() {
  local code=0
  grep -rnE '=> (drop\(|_ = )' --include='*.rs' --exclude-dir=target src chaos-tests >&2 || code=$?
  [ $code -ne 0 ] || echo "write these match arms as blocks" >&2
  [ $code -eq 1 ]
}

# docs/reference is for look-up, and does not count. `wc` has other rules for words in other locales.
check_manual_length() {
  local words
  words=$(cat README.md docs/*.md | LC_ALL=C.UTF-8 wc -w) || return
  if [ "$words" -gt $max_manual_words ]; then
    echo "README.md and docs/*.md have $words words, and the limit is $max_manual_words: cut as many as you add" >&2
    return 1
  fi
}

files=$(list_files)
run "debug assertions" check_debug_assertions "$files"
run "match arms" check_match_arms
run "manual length" check_manual_length
shell=() python=() typescript=() workflows=()
while IFS= read -r file; do
  case ${file##*/} in
  *.sh | *.bash) shell+=("$file") ;;
  *.py) python+=("$file") ;;
  *.ts | *.tsx | *.mts | *.cts) typescript+=("$file") ;;
  *.yml | *.yaml) [[ $file != .github/workflows/* ]] || workflows+=("$file") ;;
  *.*) ;;
  *)
    # Without an extension, the shebang determines the language.
    IFS= read -r -n 100 shebang <"$file" || true
    if [[ $shebang =~ ^#!.*[/\ ](ba|da)?sh( |$) ]]; then
      shell+=("$file")
    elif [[ $shebang =~ ^#!.*python ]]; then
      python+=("$file")
    fi
    ;;
  esac
done <<<"$files"

echo "files to lint: ${#shell[@]} shell, ${#python[@]} Python, ${#typescript[@]} TypeScript, ${#workflows[@]} workflows"
[ ${#shell[@]} -eq 0 ] || lint_shell "${shell[@]}"
[ ${#python[@]} -eq 0 ] || lint_python "${python[@]}"
[ ${#typescript[@]} -eq 0 ] || lint_typescript "${typescript[@]}"
[ ${#workflows[@]} -eq 0 ] || lint_workflows "${workflows[@]}"
[ ${#failed[@]} -eq 0 ] || { echo "lint.sh: failed: ${failed[*]}" >&2; exit 1; }

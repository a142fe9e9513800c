#!/usr/bin/env bash
# `scripts/test.sh quick [REVISION]`: runs rustfmt, clippy and the tests on the crates whose files differ from
# REVISION. The default is the merge base with the upstream branch, or HEAD if there is none.
#
# Crates that only depend on a changed one are not built; `scripts/test.sh all` covers them.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}
# The trial build is not incremental, because that pays off only from the second edit.
export CARGO_INCREMENTAL=1

# shellcheck source=packages.sh
. scripts/packages.sh
# shellcheck source=rust.sh
. scripts/rust.sh
# shellcheck source=rocksdb.sh
. scripts/rocksdb.sh

fail() { echo "quick.sh: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || fail "must run as root: the tests create namespaces, mounts and cgroups"

base=${1:-$(git merge-base HEAD '@{upstream}' 2>/dev/null || echo HEAD)}
files=$(git diff --name-only "$base" -- && git ls-files --others --exclude-standard)

# The manifest of the innermost package that contains a file.
manifest_of() {
  local directory
  directory=$(dirname "$1")
  while [ ! -f "$directory/Cargo.toml" ]; do directory=$(dirname "$directory"); done
  echo "$directory/Cargo.toml"
}

declare -A manifests=()
while IFS= read -r file; do
  case $file in
  chaos-tests/fuzz/*) manifests[chaos-tests/fuzz-targets/Cargo.toml]=1 ;;
  # The binary's package owns these integration tests, and checks the manual against the code.
  src/tools/cli/tests/* | src/tools/bench/tests/* | README.md | docs/*) manifests[./Cargo.toml]=1 ;;
  src/storage/store/*) manifests[src/storage/store/Cargo.toml]=1 manifests[src/storage/store/tests/Cargo.toml]=1 ;;
  cluster-configs/*) manifests[src/model/config/Cargo.toml]=1 ;;
  src/* | chaos-tests/*) manifests[$(manifest_of "$file")]=1 ;;
  proto/*) manifests[src/base/proto/Cargo.toml]=1 ;;
  esac
done <<<"$files"

if grep -qE '\.(sh|bash|py|ts|tsx)$' <<<"$files"; then scripts/lint.sh; fi
if [ ${#manifests[@]} -eq 0 ]; then
  echo "No crate differs from $base."
  exit
fi

# Selecting the binary's package too gives the dependencies the features of a --workspace build, so they are not rebuilt. It
# has no library, so --lib builds none of its own targets.
selection=(--package raftsman)
declare -A targets=()
for manifest in "${!manifests[@]}"; do
  name=$(awk -F'"' '/^\[package\]/ { found = 1 } found && /^name = / { print $2; exit }' "$manifest")
  echo "changed: $name"
  selection+=(--package "$name")
  directory=$(dirname "$manifest")
  if [ -f "$directory/lib.rs" ] || [ -f "$directory/src/lib.rs" ]; then targets[--lib]=1; fi
  if [ "$name" = raftsman ]; then targets[--bin=raftsman]=1; fi
  while IFS= read -r test; do
    targets[--test=$test]=1
  done < <(awk -F'"' '/^\[\[test\]\]/ { getline; print $2 }' "$manifest")
  if ! grep -q '^autotests = false' "$manifest"; then
    for test in "$directory"/tests/*.rs; do
      if [ -f "$test" ]; then targets[--test=$(basename "$test" .rs)]=1; fi
    done
  fi
done

install_packages "${build_packages[@]}" "${test_packages[@]}"
install_rust clippy rustfmt || fail "Rust $minimum_rust or later is required: see https://rustup.rs"
install_nextest || fail "cargo-nextest is required: see https://nexte.st"
use_rocksdb trial || fail "failed to build RocksDB; see the output above"

use_script_settings
cargo fmt --check "${selection[@]}"
cargo nextest run --locked --cargo-profile trial --no-run "${selection[@]}" "${!targets[@]}"
scripts/isolate.sh cargo nextest run --locked --cargo-profile trial --no-fail-fast --no-tests=pass "${selection[@]}" "${!targets[@]}"
cargo clippy --locked --profile trial "${selection[@]}" --tests -- -D warnings

#!/usr/bin/env bash
# Builds the raftsman binary of an earlier release from this repository's history, once on a machine, and prints its path. As root,
# it first installs what the build needs.
#
#   scripts/old_binary.sh               the previous release, from which a running cluster upgrades to this one
#   scripts/old_binary.sh --format N    the release that introduced this stored format, which is also its level
#   scripts/old_binary.sh COMMIT        any commit
#
# The binaries are kept in ~/.cache/raftsman/releases.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}

# shellcheck source=packages.sh
. scripts/packages.sh
# shellcheck source=rust.sh
. scripts/rust.sh
# shellcheck source=rocksdb.sh
. scripts/rocksdb.sh

# The commit of each stored format. The first three call themselves 0.1.0, and the fourth is 0.2.0.
formats=([1]=7e530a8 [2]=3890a9b [3]=8bd5ae6 [4]=44023c0e)
previous_release=${formats[-1]}

fail() { echo "old_binary.sh: $*" >&2; exit 1; }

# Prints the full hash of a commit, or says how to get the history.
resolve() {
  [ -e .git ] || fail "building $1 needs the git history, which a source archive lacks: run this script in a clone"
  git rev-parse --quiet --verify "$1^{commit}" && return

  [ "$(git rev-parse --is-shallow-repository)" = false ] || fail "this shallow clone lacks the commit $1: run \"git fetch --unshallow\" and retry"
  fail "this repository has no commit $1"
}

# manifest_tables profiles|others: filters a Cargo.toml by its tables.
manifest_tables() {
  awk -v wanted="$1" 'BEGIN { kind = "others" } /^\[/ { kind = /^\[profile\./ ? "profiles" : "others" } kind == wanted'
}

# Every release is built with the previous release's settings, so that they all share the dependencies' artifacts. The first
# releases would also optimize every dependency.
unpack() {
  local settings
  settings=$(resolve "$previous_release")

  rm -rf "$source"
  mkdir -p "$source"
  git archive "$commit" | tar -x -C "$source"

  # use_script_settings chooses the linker.
  git show "$settings:.cargo/config.toml" | sed '/^rustflags/d' >"$source/.cargo/config.toml"
  git show "$commit:Cargo.toml" | manifest_tables others >"$source/Cargo.toml"
  git show "$settings:Cargo.toml" | manifest_tables profiles >>"$source/Cargo.toml"

  # With a wrapper of its own, a release does not mistake the crates of another for its own; see use_script_settings.
  # The release also denies lints that have since been extended.
  sed 's/^exec .*/& --cap-lints warn/' scripts/rustc_wrapper.sh >"$source/scripts/rustc_wrapper.sh"
  chmod +x "$source/scripts/rustc_wrapper.sh"
}

build() {
  if [ "$(id -u)" = 0 ]; then
    install_packages "${build_packages[@]}" || fail "apt-get failed to install the missing packages: check that a package mirror is reachable"
  fi
  # shellcheck disable=SC2119 # The build needs no extra component.
  install_rust || fail "Rust $minimum_rust or later is required: install it from https://rustup.rs and retry"
  use_rocksdb trial || fail "failed to build RocksDB; see the output above"

  echo "building the release at $name (once on this machine)"
  unpack
  (cd "$source" && use_script_settings && cargo build --locked --package raftsman --bin raftsman) ||
    fail "the build of $name failed; see the output above"

  # Renamed last: an interrupted build leaves no binary.
  cp "$CARGO_TARGET_DIR/debug/raftsman" "$binary.partial"
  mv "$binary.partial" "$binary"
  rm -rf "$source"
}

case $#:${1:-} in
0:) name=$previous_release ;;
1:-h | 1:--help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/old_binary.sh; exit ;;
1:[!-]*) name=$1 ;;
2:--format)
  [[ $2 =~ ^[1-9][0-9]*$ && -v formats[$2] ]] || fail "unknown format $2; expected one of: ${!formats[*]}"
  name=${formats[$2]}
  ;;
*) fail "unexpected arguments: $*; see scripts/old_binary.sh --help" ;;
esac

commit=$(resolve "$name")
releases=$HOME/.cache/raftsman/releases
source=$releases/$commit/source
binary=$releases/$commit/raftsman

if [ ! -x "$binary" ]; then
  mkdir -p "$releases"
  # One build at a time, because Cargo gives all their binaries the same name.
  exec 9>"$releases/lock"
  flock 9
  [ -x "$binary" ] || build >&2
fi
echo "$binary"

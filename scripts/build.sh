#!/usr/bin/env bash
# Builds the raftsman binary and prints its path. As root, it first installs what the build needs.
#
#   scripts/build.sh                the trial build, which is quick to make; dynamically linked
#   scripts/build.sh --optimized    the optimized build, for packages and benchmarks; statically linked
#     --static, --dynamic           link the other way; this compiles no library again
#     --arch amd64|arm64            the target; on amd64 Debian, arm64 is a cross build, which is statically linked
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}

# shellcheck source=packages.sh
. scripts/packages.sh
# shellcheck source=rust.sh
. scripts/rust.sh
# shellcheck source=rocksdb.sh
. scripts/rocksdb.sh
# shellcheck source=cross.sh
. scripts/cross.sh

fail() { echo "build.sh: $*" >&2; exit 1; }

build=trial
linkage=
machine=$(uname -m)
while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/build.sh; exit ;;
  --optimized) build=optimized ;;
  --static | --dynamic) linkage=${1#--} ;;
  --arch)
    shift
    case ${1:-} in
    amd64) machine=x86_64 ;;
    arm64) machine=aarch64 ;;
    *) fail "--arch takes amd64 or arm64, not \"${1:-}\"" ;;
    esac ;;
  *) fail "unknown argument $1; see scripts/build.sh --help" ;;
  esac
  shift
done

is_cross_build() { [ "$machine" != "$(uname -m)" ]; }

cargo_flags=()
directory=$CARGO_TARGET_DIR
cxx=g++
if is_cross_build; then
  [ "$machine" = aarch64 ] || fail "only arm64 can be cross-built: build for amd64 on an amd64 machine"
  [ "$linkage" != dynamic ] || fail "a cross build is statically linked: omit --dynamic"

  linkage=static
  cargo_flags+=(--target "$cross_target")
  directory+=/$cross_target
  cxx=aarch64-linux-gnu-g++
  build_packages+=(g++-aarch64-linux-gnu)
fi

if [ $build = optimized ]; then
  cargo_flags+=(--release)
  directory+=/release
  linkage=${linkage:-static}
else
  cargo_flags+=(--profile trial --features "$test_features")
  directory+=/trial
  linkage=${linkage:-dynamic}
fi

if [ "$linkage" = static ] && [ "$machine" = aarch64 ]; then build_packages+=(lld); fi

if [ "$(id -u)" = 0 ]; then
  install_packages "${build_packages[@]}" >&2 || fail "apt-get failed to install the missing packages: check that a package mirror is reachable"
fi
# shellcheck disable=SC2119 # The build needs no extra component.
install_rust >&2 || fail "Rust $minimum_rust or later is required: install it from https://rustup.rs and retry"
if is_cross_build; then
  command -v $cxx >/dev/null || fail "$cxx is missing: install g++-aarch64-linux-gnu, or run this script as root"
  use_cross_rust >&2 || fail "Rust's standard library for arm64 is missing: run \"rustup target add $cross_target\" and retry"
  use_cross_linker >&2 || fail "failed to get the arm64 libraries; see the output above"
fi
use_rocksdb $build "$machine" || fail "failed to build RocksDB; see the output above"

if [ "$linkage" = static ]; then
  # RocksDB asks for the C++ library as a shared one, so the linker must find the static one first.
  mkdir -p "$directory/archives"
  ln -sf "$($cxx -print-file-name=libstdc++.a)" "$directory/archives/"
  cargo_flags+=(-- -C target-feature=+crt-static -L "native=$directory/archives")
  if [ "$machine" = aarch64 ]; then cargo_flags+=(-C "linker=$PWD/scripts/link_arm64.sh"); fi
  if is_cross_build; then cargo_flags+=("${cross_link_flags[@]}"); fi
fi

use_script_settings
cargo rustc --locked --package raftsman --bin raftsman "${cargo_flags[@]}" || fail "the build failed; see the output above"

# Cargo gives both links the same name.
binary=$directory/$linkage/raftsman
mkdir -p "$directory/$linkage"
[ "$directory/raftsman" -ef "$binary" ] || ln -f "$directory/raftsman" "$binary"
echo "$binary"

#!/usr/bin/env bash
# Builds the raftsman binary and prints its path. As root, it first installs what the build needs.
#
#   scripts/build.sh                the trial build, which is quick to make; dynamically linked
#   scripts/build.sh --optimized    the optimized build, for packages and benchmarks; statically linked
#     --static, --dynamic           link the other way; this compiles no library again
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}

# shellcheck source=packages.sh
. scripts/packages.sh
# shellcheck source=rust.sh
. scripts/rust.sh
# shellcheck source=rocksdb.sh
. scripts/rocksdb.sh

# The features that the tests enable. They only add fakes, which the linker discards; without them, the tests would compile these
# crates and their dependents again.
test_features=raftsman-client/testing,raftsman-controller/testing,raftsman-network/testing,raftsman-node/testing,raftsman-store/sim

fail() { echo "build.sh: $*" >&2; exit 1; }

build=trial
linkage=
for argument in "$@"; do
  case $argument in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/build.sh; exit ;;
  --optimized) build=optimized ;;
  --static | --dynamic) linkage=${argument#--} ;;
  *) fail "unknown argument $argument; see scripts/build.sh --help" ;;
  esac
done

if [ $build = optimized ]; then
  cargo_flags=(--release)
  directory=$CARGO_TARGET_DIR/release
  linkage=${linkage:-static}
else
  cargo_flags=(--features "$test_features")
  directory=$CARGO_TARGET_DIR/debug
  linkage=${linkage:-dynamic}
fi

if [ "$(id -u)" = 0 ]; then
  install_packages "${build_packages[@]}" >&2 || fail "apt-get failed to install the missing packages: check that a package mirror is reachable"
fi
# shellcheck disable=SC2119 # The build needs no extra component.
install_rust >&2 || fail "Rust $minimum_rust or later is required: install it from https://rustup.rs and retry"
use_rocksdb $build || fail "failed to build RocksDB; see the output above"

if [ "$linkage" = static ]; then
  # RocksDB asks for the C++ library as a shared one, so the linker must find the static one first.
  mkdir -p "$directory/archives"
  ln -sf "$(g++ -print-file-name=libstdc++.a)" "$directory/archives/"
  cargo_flags+=(-- -C target-feature=+crt-static -L "native=$directory/archives")
fi

cargo rustc --locked --package raftsman --bin raftsman "${cargo_flags[@]}" || fail "the build failed; see the output above"

# Cargo gives both links the same name.
binary=$directory/$linkage/raftsman
mkdir -p "$directory/$linkage"
[ "$directory/raftsman" -ef "$binary" ] || ln -f "$directory/raftsman" "$binary"
echo "$binary"

#!/usr/bin/env bash
# Builds the release packages for this machine's CPU architecture:
#
#   raftsman_VERSION_ARCH.deb             for Debian 12, Ubuntu 22.04 and later
#   raftsman-VERSION-linux-ARCH.tar.gz    for Linux 5.12 or later; includes install.sh
#   install.sh                            installs a binary or an archive, from a file or a URL
#
#   scripts/package.sh [--out DIR]        build an optimized, statically linked binary and package it
#     --program FILE                      package this binary instead; the .deb depends on its shared libraries
#     --out DIR                           output directory for the packages and their checksums [default: dist]
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
program='' out=dist

fail() { echo "package.sh: $*" >&2; exit 1; }

while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
  --program | --out) [ $# -gt 1 ] || fail "$1 needs a value" ;;
  *) fail "unknown argument $1; see --help" ;;
  esac
  case $1 in --program) program=$2 ;; --out) out=$2 ;; esac
  shift 2
done
[ -z "$program" ] || [ -x "$program" ] || fail "$program is not an executable file"
mkdir -p "$out"
out=$(cd "$out" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# shellcheck source=packages.sh
. "$here/packages.sh"
package_tools=(binutils dpkg dpkg-dev gzip)
if [ "$(id -u)" = 0 ]; then install_packages "${package_tools[@]}"; fi
for tool in strip readelf dpkg-deb dpkg-shlibdeps; do
  command -v "$tool" >/dev/null || fail "$tool is missing: apt-get install ${package_tools[*]}"
done

# glibc, with the two ways to look up a host's name that it has built in, and the C++ library, libelf and zlib with it.
build() {
  local target archives
  # shellcheck source=rust.sh
  . "$here/rust.sh"
  if [ "$(id -u)" = 0 ]; then install_packages "${build_packages[@]}"; fi
  install_rust || fail "Rust $minimum_rust or later is required: see https://rustup.rs"
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/raftsman/target}
  target=$(rustc -vV | sed -n 's/^host: //p')
  # shellcheck source=rocksdb.sh
  . "$here/rocksdb.sh"
  use_rocksdb || fail "failed to build RocksDB; see the output above"
  # RocksDB asks for the C++ library as a shared one: the linker is to find the static one first.
  archives=$CARGO_TARGET_DIR/$target/archives
  mkdir -p "$archives"
  ln -sf "$(g++ -print-file-name=libstdc++.a)" "$archives/"
  # With a target of its own, build scripts and macros are not linked like that.
  (cd "$here/.." && RUSTFLAGS="-C link-arg=-fuse-ld=mold -C target-feature=+crt-static" \
    cargo rustc --locked --profile dist --target "$target" --package raftsman --bin raftsman -- -L "native=$archives") ||
    fail "the build failed; see the output above"
  program=$CARGO_TARGET_DIR/$target/dist/raftsman
}
[ -n "$program" ] || build

strip --strip-debug -o "$work/raftsman" "$program"
version=$("$work/raftsman" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)

notices=$work/THIRD-PARTY-NOTICES
"$here/notices.sh" "$work/raftsman" >"$notices" || fail "failed to write the third-party notices; see the output above"

# sum FILE: beside it, as `sha256sum --check` reads it.
sum() { (cd "$out" && sha256sum "$1" >"$1.sha256"); }

archive() {
  local name=raftsman-$version-linux-$architecture
  mkdir "$work/$name"
  cp "$work/raftsman" "$here/install.sh" "$here/raftsman.service" "$here/../LICENSE" "$notices" "$work/$name"
  tar -c -C "$work" --owner=0 --group=0 --sort=name "$name" | gzip >"$out/$name.tar.gz"
  sum "$name.tar.gz"
}

# depends: a package for each library that the program wants of the machine.
depends() {
  if readelf -l "$work/raftsman" | grep -q INTERP; then
    mkdir -p "$work/shlibs/debian"
    echo "Source: raftsman" >"$work/shlibs/debian/control"
    (cd "$work/shlibs" && dpkg-shlibdeps -O -e"$work/raftsman" 2>/dev/null) | sed -n 's/^shlibs:Depends=/Depends: /p'
  fi
}

debian_package() {
  local root=$work/deb
  "$here/install.sh" --root "$root" --prefix /usr "$work/raftsman"
  mkdir -p "$root/DEBIAN" "$root/usr/share/doc/raftsman"
  cp "$here/../LICENSE" "$root/usr/share/doc/raftsman/copyright"
  install -m 0644 "$notices" "$root/usr/share/doc/raftsman/"
  [ ! -d "$root/usr/share/man" ] || find "$root/usr/share/man" -type f -exec gzip -9n {} +
  install -m 0755 "$here"/deb/* "$root/DEBIAN/"
  {
    printf 'Package: raftsman\nVersion: %s\nArchitecture: %s\n' "$version" "$architecture"
    printf 'Maintainer: raftsman <raftsman@localhost>\nSection: admin\nPriority: optional\n'
    printf 'Installed-Size: %s\n' "$(du -sk --exclude=DEBIAN "$root" | cut -f1)"
    depends
    printf 'Suggests: kubectl\n'
    printf 'Description: Kubernetes in one binary, with built-in high availability\n'
    printf ' Masters replicate every object by Raft, and nodes run containers directly: no etcd,\n'
    printf ' no container engine and no network plugins. This package provides both roles.\n'
  } >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group -Zzstd -z9 --build "$root" "$out/raftsman_${version}_$architecture.deb" >/dev/null
  sum "raftsman_${version}_$architecture.deb"
}

archive
debian_package
cp "$here/install.sh" "$out/install.sh"
ls -sh "$out"

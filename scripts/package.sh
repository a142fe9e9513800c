#!/usr/bin/env bash
# Builds the release packages:
#
#   raftsman_VERSION_ARCH.deb             for Debian 12, Ubuntu 22.04 and later
#   raftsman-VERSION-1.MACHINE.rpm        for distributions with RPM 4.14 or later
#   raftsman-VERSION-linux-ARCH.tar.gz    for Linux 5.12 or later; includes install.sh
#   install.sh                            installs a binary or an archive, from a file, a URL or a release
#
#   scripts/package.sh [--out DIR]        build an optimized, statically linked binary and package it
#     --arch amd64|arm64                  the target [default: that of --program, or of this machine]
#     --program FILE                      package this binary instead; the .deb and .rpm depend on its shared libraries
#     --out DIR                           output directory for the packages and their checksums [default: dist]
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
program='' out=dist requested_architecture=''
# The packages record the modes of the directories that this script creates.
umask 022

fail() { echo "package.sh: $*" >&2; exit 1; }

while [ $# -gt 0 ]; do
  case $1 in
  -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;;
  --program | --out | --arch) [ $# -gt 1 ] || fail "$1 needs a value" ;;
  *) fail "unknown argument $1; see --help" ;;
  esac
  case $1 in --program) program=$2 ;; --out) out=$2 ;; --arch) requested_architecture=$2 ;; esac
  shift 2
done
[ -z "$program" ] || [ -x "$program" ] || fail "$program is not an executable file"
[[ $requested_architecture =~ ^(amd64|arm64)?$ ]] || fail "--arch takes amd64 or arm64, not $requested_architecture"
mkdir -p "$out"
out=$(cd "$out" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# shellcheck source=packages.sh
. "$here/packages.sh"
package_tools=(binutils dpkg dpkg-dev gzip rpm)
if [ "$(id -u)" = 0 ]; then install_packages "${package_tools[@]}"; fi
for tool in strip readelf dpkg-deb dpkg-shlibdeps; do
  command -v "$tool" >/dev/null || fail "$tool is missing: apt-get install ${package_tools[*]}"
done

[ -n "$program" ] || program=$("$here/build.sh" --optimized ${requested_architecture:+--arch "$requested_architecture"})

case $(LC_ALL=C readelf --file-header "$program" 2>/dev/null) in
*X86-64*) architecture=amd64 machine=x86_64 ;;
*AArch64*) architecture=arm64 machine=aarch64 ;;
*) fail "$program is not a Linux binary for amd64 or arm64" ;;
esac
[ "${requested_architecture:-$architecture}" = $architecture ] || fail "$program is for $architecture, not $requested_architecture"

# The binary prints its own version, manual pages and completions, so a foreign one needs an emulator.
strip=strip
export RAFTSMAN_EMULATOR=
if [ $machine != "$(uname -m)" ]; then
  [ $architecture = arm64 ] || fail "$program is for amd64: package it on an amd64 machine"
  # shellcheck source=cross.sh
  . "$here/cross.sh"
  strip=aarch64-linux-gnu-strip
  command -v $strip >/dev/null || install_packages binutils-aarch64-linux-gnu
  RAFTSMAN_EMULATOR=$(arm64_emulator) || fail "failed to download qemu-user-static; see the output above"
fi

$strip --strip-debug -o "$work/raftsman" "$program"
build=$(${RAFTSMAN_EMULATOR:+"$RAFTSMAN_EMULATOR"} "$work/raftsman" --version) || fail "$program does not run on this machine"
[[ $build =~ ^raftsman\ ([0-9][^+]*) ]] || fail "$program is not raftsman: its version is \"$build\""
version=${BASH_REMATCH[1]}
# dpkg and RPM sort a pre-release before its release only if a tilde separates it.
package_version=${version//-/'~'}

summary='Kubernetes in one binary, with built-in high availability'
gzip_level=6
zstd_level=9
if [[ $build == *[+.]trial ]]; then
  echo "package.sh: warning: $build is a trial build, which uses more CPU; omit --program to package an optimized build" >&2
  summary+=' (trial build)'
  gzip_level=1
  zstd_level=1
fi
cat >"$work/description" <<END
Masters replicate every object by Raft, and nodes run containers directly: no etcd,
no container engine and no network plugins. This package provides both roles.
Build: $build
END

"$here/notices.sh" --out "$work" "$work/raftsman" || fail "failed to write the notices; see the output above"

# The files of the .deb and the .rpm.
"$here/install.sh" --root "$work/files" --prefix /usr "$work/raftsman"
[ ! -d "$work/files/usr/share/man" ] || find "$work/files/usr/share/man" -type f -exec gzip -9n {} +

# sum FILE: beside it, as `sha256sum --check` reads it.
sum() { (cd "$out" && sha256sum "$1" >"$1.sha256"); }

archive() {
  local name=raftsman-$version-linux-$architecture
  mkdir "$work/$name"
  ln "$work"/{raftsman,LICENSE,NOTICE,THIRD-PARTY-NOTICES,SOURCE-OFFER} "$work/$name"
  cp "$here/install.sh" "$here"/raftsman{,-routes}.service "$work/$name"
  tar -c -C "$work" --owner=0 --group=0 --sort=name "$name" | gzip -$gzip_level >"$out/$name.tar.gz"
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
  cp -al "$work/files" "$root"
  mkdir "$root/DEBIAN"
  # Minimal systems configure dpkg to skip all of /usr/share/doc but this file.
  cat "$work"/{NOTICE,SOURCE-OFFER,LICENSE} >"$root/usr/share/doc/raftsman/copyright"
  install -m 0755 "$here"/deb/* "$root/DEBIAN/"
  {
    printf 'Package: raftsman\nVersion: %s\nArchitecture: %s\n' "$package_version" "$architecture"
    printf 'Maintainer: raftsman <raftsman@localhost>\nSection: admin\nPriority: optional\n'
    printf 'Installed-Size: %s\n' "$(du -sk --exclude=DEBIAN "$root" | cut -f1)"
    depends
    # `raftsman up` needs Python to build the sample's images, and backups of volumes need restic.
    printf 'Recommends: python3, restic (>= 0.14)\nSuggests: kubectl\nDescription: %s\n' "$summary"
    sed 's/^/ /' "$work/description"
  } >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group -Zzstd -z$zstd_level --build "$root" "$out/raftsman_${version}_$architecture.deb" >/dev/null
  sum "raftsman_${version}_$architecture.deb"
}

rpm_package() {
  local name=raftsman-$version-1.$machine.rpm
  cp "$here"/deb/{postinst,prerm} "$work"
  rpmbuild -bb --target "$machine-linux" --define "_topdir $work/rpm" --define "_dbpath $work/rpm/db" --define "_sourcedir $work" \
    --define "_rpmfilename $name" --define "_binary_payload w$zstd_level.zstdio" \
    --define "package_version $package_version" --define "package_summary $summary" \
    "$here/rpm/raftsman.spec" >"$work/rpm.log" 2>&1 || fail "rpmbuild failed: $(cat "$work/rpm.log")"

  mv "$work/rpm/RPMS/$name" "$out"
  sum "$name"
}

archive
debian_package
if command -v rpmbuild >/dev/null; then
  rpm_package
else
  echo "package.sh: warning: no .rpm was built, because rpmbuild is missing: apt-get install rpm" >&2
fi
cp "$here/install.sh" "$out/install.sh"
ls -sh "$out"

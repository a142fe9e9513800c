# Builds and packages for arm64 on an amd64 Debian machine, for the other scripts. Requires packages.sh and rust.sh.
# shellcheck shell=bash

cross_target=aarch64-unknown-linux-gnu
cross_cache=$HOME/.cache/raftsman/cross-arm64

# Makes apt in this shell see an arm64 machine on which nothing is installed. Unlike `dpkg --add-architecture`, this leaves the
# machine's own package database alone.
use_arm64_apt() {
  local directory=$cross_cache/apt
  mkdir -p "$directory"/{lists,archives}/partial || return

  export APT_CONFIG=$directory/apt.conf
  cat >"$APT_CONFIG" <<END
APT::Architecture "arm64";
APT::Architectures { "arm64"; };
APT::Sandbox::User "root";
Acquire::Languages "none";
Dir::Cache "$directory";
Dir::State "$directory";
Dir::State::status "/dev/null";
END
}

# unpack_arm64_packages DIR PACKAGE...: replaces DIR with the files of the packages and their dependencies, unless it has them
# already. No maintainer script runs. DIR/.versions lists each package and its source package, with their versions.
unpack_arm64_packages() (
  local root=$1 directory package
  shift
  [ "$(cat "$root/.packages" 2>/dev/null)" != "$*" ] || return 0

  rm -rf --one-file-system "$root"
  mkdir -p "$root"/usr/{bin,sbin,lib} "$root/.download" && cd "$root/.download" || return
  for directory in bin sbin lib; do
    ln -s "usr/$directory" "$root/$directory"
  done

  use_arm64_apt || return
  if ! apt-get update -qq || ! download_missing_packages "$@"; then
    echo "failed to download $* for arm64: check that apt's mirror is reachable and, like Debian's, has arm64 packages" >&2
    return 1
  fi

  for package in *.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x -C "$root" --keep-directory-symlink || return
  done
  for package in *.deb; do
    # shellcheck disable=SC2016 # dpkg-deb expands the fields.
    dpkg-deb --show --showformat '${Package} ${Version} ${source:Package} ${source:Version}\n' "$package"
  done >"$root/.versions"

  rm -r "$root/.download"
  echo "$*" >"$root/.packages"
)

# Prints the path of a static emulator for arm64 programs. Installing it would register it with the kernel for the whole machine.
arm64_emulator() {
  unpack_packages "$cross_cache/emulator" qemu-user-static >&2 || return
  PATH=$cross_cache/emulator/usr/bin:$PATH command -v qemu-aarch64-static
}

has_cross_std() { compgen -G "$(rustc --print target-libdir --target $cross_target)/libstd-*" >/dev/null; }

# Provides Rust's standard library for arm64 through rustup. Failing that, takes it from conda-forge, with the matching compiler.
use_cross_rust() {
  local prefix=$cross_cache/rust
  if has_cross_std; then return 0; fi

  if [ ! -x "$prefix/bin/rustc" ]; then
    if command -v rustup >/dev/null && rustup -q target add $cross_target; then return 0; fi
    command -v micromamba >/dev/null || return

    echo "installing Rust for arm64 from conda-forge"
    # Old versions of the library do not declare which compiler they match.
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
      rust "rust-std-$cross_target>=${minimum_rust:?}" || return
  fi

  PATH=$prefix/bin:$PATH
  has_cross_std
}

# Gives Cargo the linker, and sets cross_link_flags for rustc. The cross compiler lacks libelf and zlib, and its own copy of the
# C library gets none of Debian's security updates.
use_cross_linker() {
  local root=$cross_cache/libraries
  local directory=$root/usr/lib/aarch64-linux-gnu
  unpack_arm64_packages "$root" libc6-dev libelf-dev zlib1g-dev || return

  # Some dependencies also build a shared library, with mold. The cross compiler looks for it in PATH only under this name.
  mkdir -p "$cross_cache/bin"
  ln -sf "$(command -v mold)" "$cross_cache/bin/aarch64-linux-gnu-ld.mold"
  PATH=$PATH:$cross_cache/bin

  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
  # shellcheck disable=SC2034 # For the caller.
  cross_link_flags=(-C "link-arg=--sysroot=$root" -C "link-arg=-B$directory" -L "native=$directory")
}

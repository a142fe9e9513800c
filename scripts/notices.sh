#!/usr/bin/env bash
# Writes the legal notices for a binary that was built from this checkout on this machine. Downloads nothing.
#
#   scripts/notices.sh BINARY              print THIRD-PARTY-NOTICES
#   scripts/notices.sh --out DIR BINARY    write LICENSE, NOTICE, THIRD-PARTY-NOTICES and SOURCE-OFFER into DIR
#
# If an input is unavailable, it warns, marks the omission in the output, and prints the rest.
set -euo pipefail
export LC_ALL=C

out=
if [ "${1:-}" = --out ]; then
  mkdir -p "${2:?--out needs a directory}"
  out=$(realpath "$2")
  shift 2
fi
elf_headers=$(readelf --file-header --program-headers "${1:?usage: scripts/notices.sh [--out DIR] BINARY}")
if [[ $elf_headers == *AArch64* ]]; then machine=aarch64; else machine=x86_64; fi

cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=rust.sh
. scripts/rust.sh
# shellcheck source=cross.sh
. scripts/cross.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Directories in crates whose code is not linked. Their licences, which include the GPL, do not apply to the binary.
unlinked='.*/(\.github|contrib|examples|tests|go-pathrs|liblz4/programs|libbpf-sys-[^/]*/(elfutils|zlib)|librocksdb-sys-[^/]*/snappy|range_tree)'

is_static() { [[ $elf_headers != *INTERP* ]]; }
is_cross_build() { [ "$machine" != "$(uname -m)" ]; }

heading() { printf '\n%s\n%s\n' "$1" "${1//?/=}"; }

incomplete() {
  echo "notices.sh: warning: $*" >&2
  echo "INCOMPLETE: $*"
}

# cite LABEL FILE: emits a reference for append_texts.
cite() {
  if [ -r "$2" ]; then printf '@cite\t%s\t%s\n' "$1" "$2"; else incomplete "cannot read $2"; fi
}

# Replaces each reference with a number, and appends the texts. Those that differ only in whitespace share a number.
append_texts() {
  awk -F'\t' '
    $1 != "@cite" { print; next }
    {
      text = ""
      while ((getline line <$3) > 0) text = text line "\n"
      close($3)
      key = text
      gsub(/[ \t\r\n]+/, "", key)
      if (!(key in numbers)) { numbers[key] = ++count; texts[count] = text }
      printf "  %s: [text %d]\n", $2, numbers[key]
    }
    END { for (i = 1; i <= count; i++) printf "\n-------- [text %d] --------\n\n%s", i, texts[i] }'
}

# standard_terms DIRECTORY LICENCE: for a crate that ships no licence text.
standard_terms() {
  echo "  This crate ships no licence text of its own. Copyright belongs to its authors."
  sed -n 's/^repository = "\(.*\)"/  Repository: \1/p' "$1/Cargo.toml"
  find "$1" -name '*.rs' -exec sed -n 's|^// *Copyright|  Copyright|p' {} + | sort -u
  case $2 in
  Apache-2.0 | 'MIT OR Apache-2.0' | MIT/Apache-2.0*) cite "standard Apache-2.0 terms" LICENSE ;;
  *) cite "standard $2 terms" "scripts/licenses/$2.txt" ;;
  esac
}

# crate_files DIRECTORY LICENCE
crate_files() {
  local files file
  files=$(find "$1" -regextype posix-extended -type d -regex "$unlinked" -prune -o -type f ! -name '*.rs' \
    -iregex '.*/(\.?licenses/[^/]*|((un)?licen[cs]e|copying|copyright|notice)s?([-._][^/]*)?)' -printf '%P\n' | sort)
  # Files in subdirectories belong to bundled code.
  local top_level=$'(^|\n)[^/\n]+(\n|$)'
  [[ $files =~ $top_level ]] || standard_terms "$1" "$2"
  [ -z "$files" ] || while read -r file; do cite "$file" "$1/$file"; done <<<"$files"
}

# rocksdb_headers DIRECTORY: the notices of RocksDB itself and of its copies of xxHash are only in source files.
rocksdb_headers() {
  local file
  echo "  RocksDB is used under Apache-2.0."
  for file in xxhash.h xxph3.h; do
    sed -n '1,4p; /Copyright.*Yann Collet/,/SUCH DAMAGE/p' "$1/rocksdb/util/$file" >"$work/$file"
    cite "rocksdb/util/$file" "$work/$file"
  done
}

crates() {
  local tree name version licence directories
  heading "Rust crates, with the C and C++ sources and the data that they bundle"
  echo "The source code of each crate is available at https://crates.io/crates/NAME/VERSION."
  if ! tree=$(cargo tree --frozen --color never --package raftsman --target "$machine-unknown-linux-gnu" \
    --edges normal,no-proc-macro --prefix none --format '{p} {l}'); then
    incomplete "crates are not listed: install cargo and run 'cargo fetch --locked'"
    return
  fi
  # Workspace crates have a path in parentheses, and repeated crates end in (*).
  while read -r name version licence; do
    printf '\n%s %s (%s)\n' "$name" "${version#v}" "${licence:-no licence expression}"
    directories=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}")
    if [ -d "${directories[0]}" ]; then
      crate_files "${directories[0]}" "$licence"
      case $name in
      librocksdb-sys) rocksdb_headers "${directories[0]}" ;;
      libbpf-sys) echo "  libbpf is used under BSD-2-Clause." ;;
      pathrs) echo "  pathrs is used under MPL-2.0." ;;
      esac
    else
      incomplete "the sources of $name are not in Cargo's cache"
    fi
  done < <(sed '\| (/|d; s/ (\*)$//' <<<"$tree" | sort -u)
}

standard_library() {
  local html
  heading "Rust standard library"
  if html=$(rustc --print sysroot 2>/dev/null)/share/doc/rust/COPYRIGHT-library.html && [ -r "$html" ]; then
    sed "s/<[^>]*>//g; s/&#34;/\"/g; s/&#39;/'/g; s/&#60;/</g; s/&#62;/>/g; s/ *$//" "$html" | cat -s >"$work/std"
    cite "$(rustc --version)" "$work/std"
  else
    incomplete "the standard library's notices are missing: install Rust with rustup"
  fi
}

embedded_files() {
  heading "npm packages in the dashboard"
  # The dashboard's build generates this file from the modules in its bundle.
  cat src/addons/dashboard/built/licences.txt
  heading "Schemas, messages and tables"
  cite NOTICE NOTICE
  cite Apache-2.0 LICENSE
}

# installed_sources PACKAGE: prints NAME=VERSION for its source package, and for those that it was built from.
installed_sources() {
  dpkg-query --show --showformat '${source:Package}=${source:Version}, ${Built-Using}\n' "$1" |
    tr -d ' ()' | tr , '\n' | grep '=' | sort -u
}

# library_sources PACKAGE: the same for a library that is linked, given the name of its native package.
library_sources() {
  if ! is_cross_build; then
    installed_sources "$1"
  elif is_unpacked "$1"; then
    awk -v package="$1" '$1 == package { print $3 "=" $4 }' "$cross_cache/libraries/.versions" | grep .
  else
    installed_sources "$1-arm64-cross"
  fi
}

# is_unpacked PACKAGE: whether cross.sh downloads this library instead of using the cross compiler's.
is_unpacked() { [[ $1 == libc6-dev || $1 == libelf-dev || $1 == zlib1g-dev ]]; }

# library_copyright PACKAGE: prints the path of its copyright file.
library_copyright() {
  if ! is_cross_build; then
    echo "/usr/share/doc/$1/copyright"
  elif is_unpacked "$1"; then
    echo "$cross_cache/libraries/usr/share/doc/$1/copyright"
  else
    echo "/usr/share/doc/$1-arm64-cross/copyright"
  fi
}

system_libraries() {
  local gcc package licence
  heading "Statically linked system libraries"
  if ! is_static; then
    echo "None: this binary uses the system's shared libraries."
    return
  fi

  echo "glibc and libelf are used under the LGPL. SOURCE-OFFER says how to get their sources and relink raftsman."
  gcc=$("$machine-linux-gnu-g++" -dumpversion 2>/dev/null) || incomplete "libstdc++ and libgcc are not listed: install g++"
  for package in libc6-dev libelf-dev zlib1g-dev ${gcc:+"libstdc++-$gcc-dev" "libgcc-$gcc-dev"}; do
    # A missing package is reported by cite.
    printf '\n%s (source: %s)\n' "$package" "$(library_sources "$package" | paste -sd ' ')"
    cite copyright "$(library_copyright "$package")"
  done

  printf '\nLicences to which these copyright files refer\n'
  for licence in GPL-2 GPL-3 LGPL-2.1 LGPL-3; do cite "$licence" "/usr/share/common-licenses/$licence"; done
}

source_offer() {
  local package
  if ! is_static; then
    echo "This raftsman binary contains no library under the LGPL: it uses the system's shared glibc and libelf."
    return
  fi

  cat scripts/licenses/source-offer.txt
  heading "Exact versions"
  sed -n 's/^PRETTY_NAME="\(.*\)"/Distribution: \1/p' /etc/os-release
  for package in libc6-dev libelf-dev; do
    library_sources $package | sed 's/^/Source package: /' || incomplete "the version of $package is unknown"
  done
}

{
  echo "raftsman includes the following third-party software. [text N] refers to the last section."
  crates
  standard_library
  embedded_files
  system_libraries
  heading "Licence texts"
} >"$work/index"

if [ -n "$out" ]; then
  append_texts <"$work/index" >"$out/THIRD-PARTY-NOTICES"
  source_offer >"$out/SOURCE-OFFER"
  install -m 0644 LICENSE NOTICE "$out"
else
  append_texts <"$work/index"
fi

#!/usr/bin/env bash
# Prints the THIRD-PARTY-NOTICES file for a binary that was built from this checkout on this machine. Downloads nothing.
#
#   scripts/notices.sh BINARY
#
# If an input is unavailable, it warns, marks the omission in the output, and prints the rest.
set -euo pipefail
export LC_ALL=C
program_headers=$(readelf --program-headers "${1:?usage: scripts/notices.sh BINARY}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=rust.sh
. scripts/rust.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Directories in crates whose code is not linked. Their licences, which include the GPL, do not apply to the binary.
unlinked='.*/(\.github|contrib|examples|tests|go-pathrs|liblz4/programs|libbpf-sys-[^/]*/(elfutils|zlib)|librocksdb-sys-[^/]*/snappy|range_tree)'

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
  if ! tree=$(cargo tree --frozen --color never --package raftsman --edges normal,no-proc-macro --prefix none --format '{p} {l}'); then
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
  cat src/dashboard/built/licences.txt
  heading "Data and API definitions"
  cat <<'END'
Adapted from these projects, all under Apache-2.0:
- Kubernetes (The Kubernetes Authors): API type metadata, default RBAC policy, kubelet plugin APIs, CRI, multicluster CRDs
- Container Storage Interface specification: gRPC API
- etcd (The etcd Authors): gRPC API
END
  cite Apache-2.0 LICENSE
}

system_libraries() {
  local gcc package licence
  heading "Statically linked system libraries"
  if [[ $program_headers == *INTERP* ]]; then
    echo "None: this binary uses the system's shared libraries."
    return
  fi
  echo "glibc and libelf are used under the LGPL. 'apt-get source NAME=VERSION' downloads the source packages named below."
  echo "To link raftsman with a modified library, install that library and run scripts/package.sh in raftsman's source tree."
  gcc=$(g++ -dumpversion 2>/dev/null) || incomplete "libstdc++ and libgcc are not listed: install g++"
  for package in libc6-dev libelf-dev zlib1g-dev ${gcc:+"libstdc++-$gcc-dev" "libgcc-$gcc-dev"}; do
    # A missing package is reported by cite.
    dpkg-query --show --showformat '\n${Package} (source package ${source:Package} ${source:Version})\n' "$package" || true
    cite copyright "/usr/share/doc/$package/copyright"
  done
  printf '\nLicences to which these copyright files refer\n'
  for licence in GPL-2 GPL-3 LGPL-2.1 LGPL-3; do cite "$licence" "/usr/share/common-licenses/$licence"; done
}

{
  echo "raftsman includes the following third-party software. [text N] refers to the last section."
  crates
  standard_library
  embedded_files
  system_libraries
  heading "Licence texts"
} >"$work/index"
append_texts <"$work/index"

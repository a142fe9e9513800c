#!/usr/bin/env bash
# The linker of the static arm64 binary; scripts/build.sh passes it to rustc.
#
# Debian's static C library is compiled with -fpie, which reaches only the first 4096 entries of the global offset table, and
# raftsman has more. lld assigns entries in the order in which it first sees the symbols, so the library goes first. GNU ld
# overflows, and the output of mold 1.10 crashes before main.
set -euo pipefail

# A cross compiler does not look for ld.lld in PATH.
lld=$(command -v ld.lld) || { echo "link_arm64.sh: ld.lld is missing: install lld" >&2; exit 1; }
lld_directory=$(dirname "$(realpath "$lld")")

exec aarch64-linux-gnu-gcc -lc -lm -lgcc "$@" -B"$lld_directory" -fuse-ld=lld

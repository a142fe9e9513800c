# Builds RocksDB once per machine, for the other scripts. librocksdb-sys compiles about 350 files that each parse the same headers;
# as four translation units the same sources take a quarter of the time. Plain `cargo build` does not need this.
# shellcheck shell=bash

rocksdb_units=4
# Features that the linker would discard. Using one fails with an undefined symbol: remove it here, and delete the cached library.
rocksdb_unused_sources=(
  'db/(experimental|repair)' 'table/sst_file_dumper' 'test_util/transaction_test_util' 'tools/'
  'utilities/(agg_merge|backup|blob_db|cache_dump|cassandra|debug|env_mirror|fault_injection|option_change_migration)'
  'utilities/(persistent_cache|secondary_index|simulator_cache|sorted_run_builder)'
  'utilities/transactions/(lock|optimistic|pessimistic|transaction|write_)'
)
rocksdb_repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

# The version of a crate in Cargo.lock.
locked_version() {
  awk -v name="\"$1\"" '$1 == "name" && $3 == name { getline; gsub(/"/, "", $3); print $3 }' "$rocksdb_repository/Cargo.lock"
}

# The directory to which Cargo unpacks the locked version of a crate.
crate_source() {
  local directory
  directory=$(cargo metadata --locked --manifest-path "$rocksdb_repository/Cargo.toml" --format-version 1 |
    grep -o "\"manifest_path\":\"[^\"]*/$1-$(locked_version "$1")/Cargo.toml\"" | cut -d'"' -f4)
  [ -n "$directory" ] || { echo "cargo metadata does not list the sources of $1" >&2 && return 1; }
  dirname "$directory"
}

# compile_rocksdb DIRECTORY FLAG...: writes librocksdb.a there. The definitions are those of librocksdb-sys' build script for Linux with lz4.
compile_rocksdb() {
  local directory=$1 source lz4 sources unit
  source=$(crate_source librocksdb-sys) && lz4=$(crate_source lz4-sys) || return
  mapfile -t sources < <(awk '$1 != "" && $1 != "util/build_version.cc" { print $1 }' "$source/rocksdb_lib_sources.txt" |
    grep -vEf <(printf '^%s\n' "${rocksdb_unused_sources[@]}"))
  sources+=(build_version.cc)
  local size=$(((${#sources[@]} + rocksdb_units - 1) / rocksdb_units))
  for ((unit = 0; unit < rocksdb_units; unit++)); do
    printf '#include "%s"\n' "${sources[@]:unit*size:size}" >"$directory/unit$unit.cc"
  done
  # A unit needs about 1.5 GiB: one job for each 2 GiB, and at most one for each CPU.
  local jobs
  jobs=$(awk -v cpus="$(nproc)" '$1 == "MemTotal:" { n = int($2 / 2097152); print (n < 1 ? 1 : n > cpus ? cpus : n) }' /proc/meminfo)
  # shellcheck disable=SC2016 # The inner shell expands its arguments.
  seq 0 $((rocksdb_units - 1)) | xargs -P "$jobs" -I '{}' \
    bash -c '"${@:2}" && echo "compiled RocksDB part $(($1 + 1)) of '"$rocksdb_units"'" >&2' compile '{}' \
    clang++ -std=c++20 "${@:2}" -fPIC -ffunction-sections -fdata-sections -w -include cstdint \
    -I"$source/rocksdb/include" -I"$source/rocksdb" -I"$source/rocksdb/third-party/gtest-1.8.1/fused-src" -I"$source" -I"$lz4/liblz4/lib" \
    -DLZ4=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX \
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT \
    -c "$directory/unit{}.cc" -o "$directory/unit{}.o" || return
  # Renamed last: an interrupted build leaves no library.
  rm -f "$directory/partial.a"
  ar rcs "$directory/partial.a" "$directory"/unit*.o && mv "$directory/partial.a" "$directory/librocksdb.a" && rm "$directory"/unit*
}

# use_rocksdb [trial|optimized [MACHINE]]: builds the library unless it is there, and makes Cargo link it. MACHINE is a name from
# `uname -m`. A ROCKSDB_LIB_DIR that names a library outside the cache wins.
use_rocksdb() {
  local build=${1:-trial} machine=${2:-$(uname -m)}
  local cache=$HOME/.cache/raftsman/librocksdb-sys
  [[ ${ROCKSDB_LIB_DIR:-$cache} == "$cache"* ]] || return 0

  # Requests are served from memory and RocksDB is written in the background, so a trial build does without optimization.
  local level=-O0
  [ "$build" = trial ] || level=-O2

  local directory
  directory=$cache-$(locked_version librocksdb-sys)/$build-$machine
  mkdir -p "$directory"
  (
    flock 9
    [ ! -f "$directory/librocksdb.a" ] || exit 0
    echo "building RocksDB for the $build build (once on this machine)" >&2
    compile_rocksdb "$directory" "$level" "--target=$machine-linux-gnu"
  ) 9>"$directory/lock" || return
  export ROCKSDB_LIB_DIR=$directory ROCKSDB_STATIC=1
}

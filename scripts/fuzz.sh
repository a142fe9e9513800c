#!/usr/bin/env bash
# Runs libFuzzer on an optimized build of the fuzz targets.
#
#   scripts/fuzz.sh [--seconds N] [TARGET...]    each target (default: all) for N seconds (default: 600)
#
# Inputs that fail are saved in chaos-tests/fuzz/artifacts/TARGET. The exit code is 0 if there are none.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../chaos-tests/fuzz"

seconds=600
case "${1:-}" in
  --seconds) seconds=${2:?--seconds needs a number} && shift 2 ;;
  -*) sed -n '2,6s/^# \{0,1\}//p' ../../scripts/fuzz.sh >&2 && exit 2 ;;
esac
targets=("$@")
[ $# -gt 0 ] || mapfile -t targets < <(ls seeds)
for target in "${targets[@]}"; do
  [ -d "seeds/$target" ] || { echo "unknown fuzz target $target; available targets: $(cd seeds && echo *)" >&2 && exit 2; }
done

# shellcheck source=packages.sh
. ../../scripts/packages.sh
# shellcheck source=rust.sh
. ../../scripts/rust.sh
install_packages g++
# shellcheck disable=SC2119 # Its arguments are optional components.
install_rust
# The same versions as the product's.
cp ../../Cargo.lock .
host=$(rustc -vV | sed -n 's/^host: //p')
build=${FUZZ_TARGET_DIR:-$HOME/.cache/raftsman/fuzz}
coverage=(-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares})
# With --target, build scripts and macros are not instrumented.
RUSTFLAGS="${coverage[*]} -Coverflow-checks=on" cargo build --release --target "$host" --target-dir "$build" "${targets[@]/#/--bin=}"

failed=()
for target in "${targets[@]}"; do
  mkdir -p "corpus/$target" "artifacts/$target"
  echo "fuzzing $target for $seconds s; log: chaos-tests/fuzz/artifacts/$target.log"
  "$build/$host/release/$target" "corpus/$target" "seeds/$target" -artifact_prefix="artifacts/$target/" \
    -max_total_time="$seconds" -max_len=65536 -timeout=10 2>"artifacts/$target.log" || failed+=("$target")
  tail -n 1 "artifacts/$target.log"
done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}" >&2 && exit 1; }

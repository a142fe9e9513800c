#!/usr/bin/env bash
# Tests the arm64 binary in an emulated machine. Run as root on amd64 Debian; see chaos-tests/arm64/README.md.
#
#   scripts/test.sh arm64 [STEP...]    STEP: binary data_directory backup service sample (default: all)
#
#   RAFTSMAN               the amd64 binary (default: the trial build)
#   RAFTSMAN_ARM64         the static arm64 binary (default: the trial build, cross-built)
#   RAFTSMAN_VM_TIMEOUT    the limit of each wait, in seconds (default: 600)
set -euo pipefail
lane=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# shellcheck source=../../scripts/packages.sh
. "$lane/../../scripts/packages.sh"
# shellcheck source=../../scripts/cross.sh
. "$lane/../../scripts/cross.sh"
# shellcheck source=common.sh
. "$lane/common.sh"
# shellcheck source=machine.sh
. "$lane/machine.sh"

all_steps=(binary data_directory backup service sample)
steps=("${@:-${all_steps[@]}}")
for step in "${steps[@]}"; do
  case $step in -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; exit ;; esac
  [[ " ${all_steps[*]} " == *" $step "* ]] || fail "unknown step $step; the steps are: ${all_steps[*]}"
done

[ "$(id -u)" = 0 ] || fail "must run as root, to start a local cluster"
[ "$(uname -m)" = x86_64 ] || fail "must run on amd64, which writes the data that the arm64 machine opens"

mkdir -p "$cross_cache"
exec {lock}>"$cross_cache/test.lock"
flock --nonblock "$lock" || fail "another arm64 test is running; wait for it to end"

install_packages qemu-system-arm e2fsprogs kmod binutils python3
amd64_binary=${RAFTSMAN:-$("$repo/scripts/build.sh")}
arm64_binary=${RAFTSMAN_ARM64:-$("$repo/scripts/build.sh" --arch arm64)}
[[ $(readelf --file-header "$amd64_binary") == *X86-64* ]] || fail "RAFTSMAN: $amd64_binary is not an amd64 binary"
[[ $(readelf --file-header "$arm64_binary") == *AArch64* ]] || fail "RAFTSMAN_ARM64: $arm64_binary is not an arm64 binary"

image_names=(busybox)
if [[ ${steps[*]} == *sample* ]]; then image_names+=(mariadb tomcat-sample); fi
"$repo/scripts/images.sh" --arch arm64 "$arm64_images" "${image_names[@]}"

trap remove_machine EXIT
create_root "$arm64_binary" "${image_names[@]}"

echo "writing a data directory and a backup on amd64"
"$repo/scripts/isolate.sh" "$lane/write_state.sh" "$amd64_binary" "$guest_root/amd64" {lock}>&-

echo "starting the arm64 machine"
run_machine "${steps[@]}"

passed=$(grep -ac '^PASS ' "$step_log" || true)
echo "arm64: $passed of ${#steps[@]} steps passed"
[ "$passed" = ${#steps[@]} ] || fail "see $step_log, and the kernel's messages in $console_log"

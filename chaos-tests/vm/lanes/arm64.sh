# The lane arm64: an emulated machine without a network device. Its init runs the steps, and powers it off.
# shellcheck shell=bash disable=SC2034,SC2154
# shellcheck source=../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/arm64.sh"
# shellcheck source=scripts/packages.sh
. "$repo/scripts/packages.sh"
# shellcheck source=scripts/cross.sh
. "$repo/scripts/cross.sh"
# shellcheck source=chaos-tests/vm/lib/qemu.sh
. "$suite/lib/qemu.sh"
# shellcheck source=chaos-tests/vm/lib/image.sh
. "$suite/lib/image.sh"

all_steps=(binary data_directory backup service sample)

# create STEP...
create() {
  local amd64_binary arm64_binary image image_names=(busybox) arm64_images=${images%/}-arm64 root=$state/root

  install_packages e2fsprogs kmod binutils python3
  amd64_binary=${RAFTSMAN:-$("$repo/scripts/build.sh")}
  arm64_binary=${RAFTSMAN_ARM64:-$("$repo/scripts/build.sh" --arch arm64)}
  [[ $(readelf --file-header "$amd64_binary") == *X86-64* ]] || fail "RAFTSMAN: $amd64_binary is not an amd64 binary"
  [[ $(readelf --file-header "$arm64_binary") == *AArch64* ]] || fail "RAFTSMAN_ARM64: $arm64_binary is not an arm64 binary"

  if [[ $* == *sample* ]]; then image_names+=(mariadb tomcat-sample); fi
  "$repo/scripts/images.sh" --arch arm64 "$arm64_images" "${image_names[@]}"
  unpack_tools qemu-system-arm

  create_arm64_root "$root"
  install "$arm64_binary" "$root/usr/bin/raftsman"
  for image in "${image_names[@]}"; do
    install -D -m 644 "$arm64_images/$image.tar" "$root/images/$image.tar"
  done

  echo "writing a data directory and a backup on amd64"
  "$repo/scripts/isolate.sh" bash "$suite/steps/arm64/write_state.sh" "$amd64_binary" "$root/amd64" {lock}>&-
  create_disk "$root"
}

remove() { rm -rf --one-file-system "$state"; }

# The guest has written its report to steps.log before it powered off.
report_guest() { :; }

main() {
  local passed
  select_steps "$@"

  mkdir -p "$cross_cache"
  exec {lock}>"$cross_cache/test.lock"
  flock --nonblock "$lock" || fail "another arm64 test is running; wait for it to end"

  # A run that was killed has left its machine.
  remove
  mkdir -p "$state"
  trap finish EXIT
  create "${steps[@]}"

  echo "starting the arm64 machine"
  time_limit=$(((${#steps[@]} + 4) * timeout)) \
    start_qemu arm64 init=/chaos-tests/vm/guest/init.sh "RAFTSMAN_VM_TIMEOUT=$timeout" -- "${steps[@]}" </dev/null ||
    fail "QEMU failed or timed out; see console.log"

  passed=$(count_passed "$state/steps.log")
  echo "arm64: $passed of ${#steps[@]} steps passed"
  [ "$passed" = ${#steps[@]} ] || fail "see steps.log, and the kernel's messages in console.log"
}

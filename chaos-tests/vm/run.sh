#!/usr/bin/env bash
# Tests raftsman under QEMU. Run it as root on x86-64 Debian, through scripts/test.sh. See chaos-tests/vm/README.md.
#
#   scripts/test.sh vm                   run all steps on a new VM, then remove it
#   scripts/test.sh vm --keep [STEP...]  run these steps (default: all) on the kept VM or a new one, and keep it
#   scripts/test.sh vm ssh [COMMAND]     run a command in the kept VM
#   scripts/test.sh vm off               cut the kept VM's power; the next step boots it
#   scripts/test.sh vm clean             remove the kept VM
#   scripts/test.sh arm64 [STEP...]      run these steps (default: all): binary data_directory backup service sample
#
#   RAFTSMAN               the amd64 binary, or for vm a .deb (default: the optimized build for vm, the trial build for arm64)
#   RAFTSMAN_ARM64         the static arm64 binary (default: the trial build, cross-built)
#   RAFTSMAN_VM_TIMEOUT    the limit of each wait, in seconds (default: 600)
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}")

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"; }

case ${1:-} in
vm | arm64) ;;
*) usage >&2; exit 2 ;;
esac
case ${2:-} in -h | --help) usage; exit ;; esac

# shellcheck source=lanes/vm.sh
. "$here/lanes/$1.sh"
# shellcheck source=lib/runner.sh
. "$here/lib/runner.sh"

[ "$(id -u)" = 0 ] || fail "must run as root: the tests create a network namespace and a root file system"
[ "$(uname -m)" = x86_64 ] || fail "the VM tests run only on x86-64"
# shellcheck disable=SC2154 # The lane has loaded it.
[[ $cache == /* ]] || fail "RAFTSMAN_VM_CACHE must be an absolute path, not $cache"

main "${@:2}"

# Paths, addresses, assertions and waiting. Every other file of the suite expects these. Requires `lane`: vm or arm64.
# shellcheck shell=bash disable=SC2034,SC2154
set -euo pipefail
shopt -s inherit_errexit

suite=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
repo=$(cd "$suite/../.." && pwd)
cache=${RAFTSMAN_VM_CACHE:-$HOME/.cache/raftsman/vm}
# Everything that belongs to one VM. It is also the working directory of the steps.
state=$cache/$lane-state
images=${RAFTSMAN_IMAGES:-$HOME/.cache/raftsman/images}
lan_name=raftsman-vm
router=192.0.2.254
guest_address=192.0.2.11
guest_mac=52:54:00:00:00:11
# An emulated CPU on a busy machine is slow. No step asserts a duration.
timeout=${RAFTSMAN_VM_TIMEOUT:-600}

fail() { echo "FAILED: $*" >&2; exit 1; }
note() { echo "  $*"; }
figure() { echo "figure  $*" | tee -a "$state/figures"; }
now_ms() { echo $((${EPOCHREALTIME/[.,]/} / 1000)); }

# expect_equal DESCRIPTION ACTUAL EXPECTED
expect_equal() { [ "$2" = "$3" ] || fail "$1: expected \"$3\", got \"$2\""; }

# expect_match DESCRIPTION TEXT REGEX
expect_match() { grep -Eq -- "$3" <<<"$2" || fail "$1: expected a line that matches \"$3\", got: $2"; }

# expect_no_match DESCRIPTION TEXT REGEX
expect_no_match() { ! grep -E -- "$3" <<<"$2" >&2 || fail "$1: the lines above match \"$3\""; }

# wait_for DESCRIPTION COMMAND...
wait_for() {
  local description=$1 deadline=$((SECONDS + timeout)) output
  shift
  until output=$("$@" 2>&1); do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for $description: $output"
    sleep "${poll_interval:-1}"
  done
}

# Functions for scripts/test.sh and its stages. Stages run in the repository's root, with RAFTSMAN and RAFTSMAN_IMAGES set, the
# test binaries on the PATH, and a temporary directory of their own in STAGE_DIR.
# shellcheck shell=bash

fail() { echo "test.sh: $*" >&2; exit 1; }

# contains WORD LIST...
contains() { printf '%s\n' "${@:2}" | grep -xF -- "$1" >/dev/null; }

# record PASSED FAILED [SKIPPED]: adds to the stage's counts. A stage that records nothing counts as one test.
record() { echo "$1 $2 ${3:-0}" >>"$STAGE_DIR/counts"; }

has_failures() { grep -q '^[0-9]* [1-9]' "$STAGE_DIR/counts"; }

# check NAME COMMAND...: counts a command as one test. The stage continues if it fails.
check() {
  if "${@:2}"; then
    echo "ok      $1"
    record 1 0
  else
    echo "FAILED  $1" | tee -a "$STAGE_DIR/failures"
    record 0 1
  fi
}

# skip REASON: reports a check that this machine cannot run. Outside a stage, there is nothing to count.
skip() {
  echo "skipped $*"
  [ -n "${STAGE_DIR:-}" ] || return 0
  record 0 0 1
}

# await_start DIRECTORY COMMAND...: waits until the command succeeds, or a server in the background ends. Their logs are one level
# below the directory.
await_start() {
  local deadline=$((SECONDS + 300)) servers
  servers=$(jobs -pr | wc -l)
  until "${@:2}" >/dev/null 2>&1; do
    if [ $SECONDS -gt $deadline ] || [ "$(jobs -pr | wc -l)" -lt "$servers" ]; then
      tail "$1"/*/*.log >&2 || true
      fail "a server did not start: '${*:2}' still fails"
    fi
    sleep 0.5
  done
}

# Runs the stages of scripts/test.sh and adds up their results. A failed stage does not stop the others.
# shellcheck shell=bash

# The stages that the command line selected.
stages=()
background_stages=()
failed_stages=()
# The process group of each running job.
declare -A running=()
passed=0
failed=0
skipped=0

heading() { printf '\n== %s (at %d:%02d)\n' "$1" $((SECONDS / 60)) $((SECONDS % 60)); }

# selected STAGE...: whether any of these stages is to run.
selected() {
  local stage
  for stage in "$@"; do
    if contains "$stage" "${stages[@]}"; then return 0; fi
  done
  return 1
}

begin_run() {
  work=$(mktemp -d)
  trap end_run EXIT
  trap 'exit 129' HUP
  trap 'exit 130' INT
  trap 'exit 143' TERM
}

# Stops the running jobs, and prints the counts as the last line.
end_run() {
  local status=$? group counts
  trap '' HUP INT TERM
  for group in "${running[@]}"; do kill -- "-$group" 2>/dev/null || true; done
  wait

  heading result
  cat "$work"/*/failures 2>/dev/null || true
  rm -rf "$work"
  if [ $status -ne 0 ]; then
    echo "The run ended early, which counts as a failure."
    failed=$((failed + 1))
  fi
  if [ ${#failed_stages[@]} -gt 0 ]; then
    echo "Failed stages: ${failed_stages[*]}"
    status=1
  fi

  counts="$passed passed, $failed failed"
  [ $skipped -eq 0 ] || counts+=", $skipped skipped"
  echo "$counts"
  exit $status
}

# start_job NAME COMMAND...: starts a command in a new session, so that one signal reaches all of its processes.
start_job() {
  mkdir "$work/$1"
  touch "$work/$1/counts"
  STAGE_DIR=$work/$1 setsid setpriv --pdeathsig TERM -- "${@:2}" &
  running[$1]=$!
}

await_job() {
  local status=0
  wait "${running[$1]}" || status=$?
  unset "running[$1]"
  return $status
}

# Waits for a stage and adds its counts to the totals.
collect_stage() {
  local status=0 stage_passed stage_failed stage_skipped
  await_job "$1" || status=$?
  read -r stage_passed stage_failed stage_skipped <<<"$(
    awk '{ passed += $1; failed += $2; skipped += $3 } END { print passed + 0, failed + 0, skipped + 0 }' "$work/$1/counts"
  )"

  if [ $status -ne 0 ] && [ "$stage_failed" -eq 0 ]; then stage_failed=1; fi
  if [ $status -eq 0 ] && [ ! -s "$work/$1/counts" ]; then stage_passed=1; fi
  if [ "$stage_failed" -gt 0 ]; then failed_stages+=("$1"); fi

  passed=$((passed + stage_passed))
  failed=$((failed + stage_failed))
  skipped=$((skipped + stage_skipped))
}

# run_stage NAME COMMAND...: runs the stage if it is selected.
run_stage() {
  selected "$1" || return 0
  heading "$1"
  start_job "$@"
  collect_stage "$1"
}

# start_stage NAME COMMAND...: like run_stage, but in the background at the lowest priority, unless it is the only stage.
start_stage() {
  selected "$1" || return 0
  if [ ${#stages[@]} -eq 1 ]; then
    run_stage "$@"
    return
  fi

  # Linux divides CPU time between sessions (autogroups) before it applies the priorities within one.
  local lower_session='if [ -e /proc/self/autogroup ]; then echo 19 >/proc/self/autogroup; fi; exec "$@"'
  start_job "$1" chrt --idle 0 nice -n 19 bash -c "$lower_session" "$@" >"$work/$1.log" 2>&1
  background_stages+=("$1")
}

await_stages() {
  local stage
  for stage in "${background_stages[@]}"; do
    heading "$stage"
    collect_stage "$stage"
    cat "$work/$stage.log"
  done
  background_stages=()
}

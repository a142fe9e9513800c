# Runs steps, and reports a failure. The caller defines what differs between the lanes:
#
#   all_steps           the steps, in their order
#   prepare_step        makes the machine ready for a step
#   execute_step NAME   runs the step's file as a process of its own
#   report_guest        saves the output of guest/report.sh in a log
#   remove              removes the machine
# shellcheck shell=bash disable=SC2154

# If set, the machine outlasts the run.
keep=

# select_steps [STEP...]: sets `steps`.
select_steps() {
  local step
  steps=("${@:-${all_steps[@]}}")

  for step in "${steps[@]}"; do
    [[ $step != *' '* && " ${all_steps[*]} " == *" $step "* ]] || fail "unknown step $step; the steps are: ${all_steps[*]}"
  done
}

run_step() {
  local start=$SECONDS
  printf '\n== %s (%s s)\n' "$1" "$SECONDS"

  execute_step "$1" || fail "step $1"
  echo "ok  $1, $((SECONDS - start)) s"
}

# run_steps STEP...: exits at the first that fails.
run_steps() {
  local step
  for step in "$@"; do
    prepare_step
    run_step "$step"
  done

  printf '\n== passed (%s s)\n' "$SECONDS"
}

# count_passed LOG: the steps that passed, according to the output of run_steps.
count_passed() { grep -acE '^ok  [a-z_-]+, [0-9]+ s$' "$1" || true; }

save_logs() {
  local logs
  logs=$(mktemp -d -t "raftsman-$lane.XXXXXX")

  report_guest || echo "The report on the guest is incomplete." >&2
  cp "$state"/*.log "$state"/*.results "$logs" 2>/dev/null || true
  echo "The logs are in $logs." >&2
}

# For the EXIT trap.
finish() {
  local status=$?
  [ $status = 0 ] || save_logs
  [ -n "$keep" ] || remove
  exit $status
}

# Constant load in the background. Each attempt appends `ok` or `failed: REASON` to NAME.results, and none is retried.
# shellcheck shell=bash disable=SC2154

declare -A load_pids=()

attempt() { echo "$attempt_number"; }

# start_load NAME COMMAND...: the command reads the attempt's number with `attempt`.
start_load() {
  local name=$1
  shift
  rm -f "$state/$name.stop"
  (
    for ((attempt_number = 1; ; attempt_number++)); do
      # The second test ends the loop after a step has failed.
      if [ -e "$state/$name.stop" ] || [ ! -d "/proc/$$" ]; then break; fi
      if output=$("$@" 2>&1); then echo "ok $attempt_number"; else echo "failed at $(date +%T): ${output//$'\n'/ }"; fi
      sleep 0.5
    done
  ) >"$state/$name.results" 2>&1 &
  load_pids[$name]=$!
  wait_for "the first success of $name" has_successes "$name" 1
}

stop_load() {
  touch "$state/$1.stop"
  wait "${load_pids[$1]}"
}

count_results() { grep -c "^$2" "$state/$1.results" || true; }
has_successes() { [ "$(count_results "$1" ok)" -ge "$2" ]; }

# expect_no_failures NAME DESCRIPTION
expect_no_failures() {
  stop_load "$1"
  figure "$2: $(count_results "$1" ok) succeeded, $(count_results "$1" failed) failed"
  expect_no_match "$2" "$(cat "$state/$1.results")" '^failed'
}

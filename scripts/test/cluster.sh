# Functions for the stages that run local clusters.
# shellcheck shell=bash

# shellcheck source=common.sh
. scripts/test/common.sh

# kubectl runs a thousand times for a tenth of a second, and would spend a fifth of that on garbage collection.
export GOGC=off GOMEMLIMIT=256MiB

# Seconds added to each time limit on recovery. The trial build needs several times the optimized build's CPU time, and the
# hosts share the machine with their clients.
export CHAOS_SLACK=${CHAOS_SLACK:-5}

# use_clusters NAME...: removes these clusters when the stage ends. It also removes those of a run that was killed.
use_clusters() {
  clusters=("$@")
  remove_clusters
  trap end_stage EXIT
  trap 'trap "" TERM; exit 143' TERM
}

remove_clusters() {
  local name status=0
  for name in "${clusters[@]}"; do "$RAFTSMAN" down --name "$name" >/dev/null || status=1; done
  return $status
}

end_stage() {
  local status=$? name
  trap '' TERM
  # A lane in the background could create another cluster.
  wait

  if [ $status -ne 143 ] && { [ $status -ne 0 ] || has_failures; }; then
    for name in "${clusters[@]}"; do tail --verbose --lines=40 "/var/lib/raftsman/$name"/*/log 2>/dev/null || true; done
  fi

  check "down removes everything" remove_and_verify
  exit $status
}

remove_and_verify() {
  local name leftovers
  remove_clusters || return 1

  leftovers=$(for name in "${clusters[@]}"; do list_leftovers "$name"; done)
  [ -z "$leftovers" ] || echo "raftsman down left resources behind: $leftovers"
  [ -z "$leftovers" ]
}

# list_leftovers NAME: prints a line for each resource of the cluster, and for each listing that fails.
list_leftovers() {
  local name=$1 path
  pgrep -af "raftsman .*/var/lib/raftsman/$name/" || [ $? -eq 1 ] || echo "failed to list processes"

  # A glob, because find fails if another cluster's cgroup disappears meanwhile.
  shopt -s globstar
  for path in "/var/lib/raftsman/$name" "/run/raftsman-promises/var~lib~raftsman~$name~"* "/run/raftsman.forward/$name" \
    /run/netns/"$name"-* /sys/fs/cgroup/**/raftsman/"$name"; do
    if [ -e "$path" ]; then echo "$path"; fi
  done

  awk -v below="/var/lib/raftsman/$name" '$5 == below || index($5, below "/") == 1 { print "mount " $5 }' /proc/self/mountinfo ||
    echo "failed to list mounts"
  ip -o link | awk -F': ' -v name="$name-" 'index($2, name) == 1 { print "link " $2 }' || echo "failed to list links"
  nft list tables | awk -v name="$name" '$3 == "raftsman-" name || $3 == "chaos_" name' || echo "failed to list nftables tables"
}

# A stage that sets this runs only the steps whose names contain any of the words.
step_words=()

# run_lanes CLUSTER LANE...: runs end-to-end lanes in turn, and records their counts.
run_lanes() {
  local lane status summary='^([0-9]+) passed, ([0-9]+) failed, ([0-9]+) skipped$'
  for lane in "${@:2}"; do
    status=0
    raftsman-e2e "$1" --lane "$lane" "${step_words[@]}" | tee "$STAGE_DIR/$lane" |
      sed --unbuffered '/^[0-9]* passed, /d' || status=$?

    if [[ $(tail -n 1 "$STAGE_DIR/$lane") =~ $summary ]] && ((status == 0 || BASH_REMATCH[2] > 0)); then
      record "${BASH_REMATCH[@]:1}"
    else
      echo "FAILED  lane $lane ended with exit code $status and no result"
      record 0 1
    fi
  done
}

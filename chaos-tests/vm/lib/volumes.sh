# The writer of manifests/volume-writer.yaml, and its replicated volume.
# shellcheck shell=bash disable=SC2154

# Each line has a row whose sync has returned, and the guest's uptime.
acknowledged_log=/var/lib/writer/acknowledged
storage_errors='I/O error|EXT4-fs error'

acknowledged_count() { guest "wc -l <$acknowledged_log"; }
acknowledged_exceeds() { [ "$(acknowledged_count)" -gt "$1" ]; }

wait_for_rows() {
  # Each poll takes CPU time from the writer.
  # shellcheck disable=SC2034 # wait_for reads it.
  local poll_interval=5

  wait_for "more rows" acknowledged_exceeds $(($(acknowledged_count) + 5))
}

volume_is_healthy() { "$raftsman" volume list | grep -E '\brows\b.*\bHealthy\b'; }
volume_process() { guest "pgrep -f '^raftsman volume-process'"; }
writer_id() { k get pod writer-0 -o jsonpath='{.status.containerStatuses[0].containerID}'; }

# longest_pause LINE: the seconds between two acknowledgements, from this line of the log on.
longest_pause() {
  guest "tail -n +$1 $acknowledged_log" | awk 'NR > 1 && $2 - last > longest { longest = $2 - last } { last = $2 } END { print longest + 0 }'
}

# A restarted writer goes on after the volume's last row, so it would acknowledge a lost row a second time.
expect_no_lost_row() {
  local acknowledged rows
  wait_for_rows
  wait_for "three healthy copies" volume_is_healthy
  wait_for "an exec in the writer" in_pod writer-0 true

  acknowledged=$(guest cat "$acknowledged_log" | cut -d' ' -f1)
  expect_equal "rows that were acknowledged twice" "$(sort -n <<<"$acknowledged" | uniq -d)" ""

  rows=$(in_pod writer-0 "head -n $(tail -n 1 <<<"$acknowledged") /data/rows")
  [ "$rows" = "$(seq "$(tail -n 1 <<<"$acknowledged")")" ] || fail "the volume lacks an acknowledged row"
  expect_no_match "the kernel's log" "$(guest journalctl --dmesg --no-pager)" "$storage_errors"
}

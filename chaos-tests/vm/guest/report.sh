#!/bin/bash
# Runs in either guest after a failure. Prints the end of the journal, and the logs, pods and events of each local cluster.
# A part that fails does not stop the others.
shopt -s nullglob

if command -v journalctl >/dev/null; then journalctl --no-pager --lines 1000; fi

# The hosts of a local cluster do not write to the journal.
for log in /var/lib/{raftsman,containers/storage/volumes/cluster/_data}/*/[mn][0-9]*/log; do
  echo "==> $log <=="
  tail -n 300 "$log"
done

for kubeconfig in /var/lib/raftsman/*/admin.kubeconfig; do
  KUBECONFIG=$kubeconfig timeout 60 raftsman get pods,events --all-namespaces
done

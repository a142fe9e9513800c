#!/bin/bash
# step.sh STEP: runs one step in the guest.
set -euo pipefail

# shellcheck source=../common.sh
. "${0%/*}/../common.sh"

print_diagnostics() {
  [ -d "$cluster_dir" ] || return 0
  tail -n 40 "$cluster_dir"/*/log || true
  timeout 60 raftsman get pods,events --all-namespaces || true
}

expect_objects_from_amd64() {
  stored_objects | diff /amd64/objects - || fail "the objects differ from those that amd64 stored"

  raftsman delete configmap logged --namespace stored
  expect_no_match "the objects after a deletion" "$(stored_objects)" '^logged '
}

is_ready() { [ "$(raftsman get pod "$1" --output 'jsonpath={.status.containerStatuses[0].ready}')" = true ]; }
node_reports_arm64() { [ "$(raftsman get node n1 --output 'jsonpath={.status.nodeInfo.architecture}')" = arm64 ]; }
request_service() { raftsman exec client -- wget -q -O - http://server/; }

step_binary() {
  raftsman --version

  # This kernel has 4 KiB pages, but others have up to 64 KiB.
  local statistics
  statistics=$(_RJEM_MALLOC_CONF=stats_print:true raftsman --version 2>&1)
  expect_equal "jemalloc" "$(grep '^Page size' <<<"$statistics")" 'Page size: 65536'
}

step_data_directory() {
  cp -a /amd64/cluster "$cluster_dir"
  start_cluster --no-sample

  # Until the node reports again, its Ready condition is the one that amd64 stored.
  wait_for "the node's status" node_reports_arm64
  expect_objects_from_amd64
  remove_cluster
}

step_backup() {
  start_cluster --masters 1 --nodes 1 --restore /amd64/backup --passphrase-file /amd64/passphrase
  expect_objects_from_amd64
  remove_cluster
}

step_service() {
  start_cluster --masters 1 --nodes 2 --no-sample --image /images/busybox.tar
  raftsman apply -f "$manifests/service.yaml"
  wait_for "the server pod" is_ready server
  wait_for "the client pod" is_ready client

  wait_for "the Service" request_service
  expect_equal "the Service's response" "$(request_service)" aarch64
  expect_match "the client's log" "$(raftsman logs client)" '^Seccomp:[[:space:]]+2$'
  remove_cluster
}

step_sample() {
  start_cluster --masters 1 --nodes 1 --image-dir /images | tee /tmp/sample
  expect_match "the sample's page" "$(cat /tmp/sample)" 'Visits so far: [1-9]'
  remove_cluster
}

# A step that passes has removed its cluster.
trap print_diagnostics EXIT
"step_$1"

#!/usr/bin/env bash
# The cluster that amd64 wrote starts again, has the same objects, and accepts a write.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

node_reports_arm64() { [ "$(raftsman get node n1 --output 'jsonpath={.status.nodeInfo.architecture}')" = arm64 ]; }

cp -a /amd64/cluster "$cluster_dir"
start_cluster --no-sample

# Until the node reports again, its Ready condition is the one that amd64 stored.
wait_for "the node's status" node_reports_arm64
expect_objects_from_amd64
remove_cluster

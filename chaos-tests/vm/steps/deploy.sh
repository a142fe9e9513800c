#!/usr/bin/env bash
# Creates a cluster with `raftsman deploy` through sudo, and serves an application through an Ingress.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

cp "$suite/manifests/single.yaml" cluster.yaml
deploy
figure "raftsman deploy, one host that has the package: $SECONDS s"
are_ready 1 nodes >/dev/null || fail "deploy returned before the node was Ready"
expect_equal "the unit's status" "$(unit_property StatusText)" "Running as master and node"

pid=$(unit_property MainPID)
deploy
expect_equal "the process after a second deploy" "$(unit_property MainPID)" "$pid"

SECONDS=0
start_application "$raftsman" 1
figure "image load to the first response through the Ingress: $SECONDS s"
k apply -f "$suite/manifests/bare-pod.yaml" >/dev/null
wait_for "the bare pod" are_ready 1 pods -l app=bare
wait_for "the pod network" pod_network_works bare

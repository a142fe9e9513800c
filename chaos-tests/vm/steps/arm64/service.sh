#!/usr/bin/env bash
# A pod reaches another node's pod by its Service's name, under the default seccomp profile.
# shellcheck source=../../lib/arm64.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib/arm64.sh"

is_ready() { [ "$(raftsman get pod "$1" --output 'jsonpath={.status.containerStatuses[0].ready}')" = true ]; }
request_service() { raftsman exec client -- wget -q -O - http://server/; }

start_cluster --masters 1 --nodes 2 --no-sample --image /images/busybox.tar
raftsman apply -f "$suite/manifests/arm64-service.yaml"
wait_for "the server pod" is_ready server
wait_for "the client pod" is_ready client

wait_for "the Service" request_service
expect_equal "the Service's response" "$(request_service)" aarch64
expect_match "the client's log" "$(raftsman logs client)" '^Seccomp:[[:space:]]+2$'
remove_cluster

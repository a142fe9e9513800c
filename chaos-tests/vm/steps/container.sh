#!/usr/bin/env bash
# The container image under Podman with cgroup v2: a pod's limits apply, below the container's own cgroup.
# shellcheck source=../lib/all.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib/all.sh"

memory_limit=$((64 << 20))

cli() { guest "podman exec --interactive cluster raftsman $*"; }

# start_cluster CGROUP_NAMESPACE
start_cluster() {
  guest "podman run --detach --pull never --privileged --name cluster --network none --cgroupns $1 \
      --volume cluster:/var/lib/raftsman $image --masters 1 --nodes 1 --no-sample --timeout $timeout >/dev/null
    podman exec cluster wait-ready || { podman logs cluster; false; }"
}

create_limited_pod() {
  cli apply --filename - <<END
apiVersion: v1
kind: Pod
metadata: {name: limited}
spec:
  containers:
  - name: main
    image: raftsman.local/busybox:1
    command: [sleep, "86400"]
    resources: {limits: {memory: "$memory_limit"}}
END
}

expect_limited_pod() {
  local cgroup
  wait_for "the pod's process" guest "pgrep --full '^sleep 86400'"
  # shellcheck disable=SC2016 # The guest expands it.
  cgroup=$(guest 'cut -d: -f3 /proc/$(pgrep --full "^sleep 86400")/cgroup')

  expect_match "the pod's cgroup" "$cgroup" '/libpod-.*/raftsman/local/n1/pods/'
  expect_equal "the pod's memory limit" "$(guest cat "/sys/fs/cgroup$cgroup/memory.max")" $memory_limit
}

remove_container() {
  expect_equal "the exit code" "$(guest "podman stop --time $timeout cluster >/dev/null; podman wait cluster")" 0
  guest podman rm cluster >/dev/null
}

expect_equal "the cgroup file system" "$(guest stat --file-system --format %T /sys/fs/cgroup)" cgroup2fs
# Symbols are half of a trial build, and an emulated CPU unpacks slowly.
strip -o stripped-raftsman "$raftsman"
archive=$("$repo/scripts/container.sh" --program stripped-raftsman --image-dir "$images" --no-sample --out "$state/container")
image=$(guest podman load --quiet <"$archive" | sed -n 's/^Loaded image: //p')

start_cluster private
wait_for "the pod's creation" create_limited_pod
expect_limited_pod
remove_container

# A new container takes over the volume. It sees the machine's whole cgroup hierarchy.
start_cluster host
expect_limited_pod
remove_container

guest "podman volume rm cluster; podman rmi $image" >/dev/null

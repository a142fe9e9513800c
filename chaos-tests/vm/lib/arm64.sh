# The library of the lane arm64. The guest loads it too, and has only Bash and BusyBox.
# shellcheck shell=bash
lane=arm64
# shellcheck source=chaos-tests/vm/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

cluster=armtest
cluster_dir=/var/lib/raftsman/$cluster
export KUBECONFIG=$cluster_dir/admin.kubeconfig

start_cluster() { raftsman up --name $cluster --timeout "$timeout" "$@"; }
remove_cluster() { raftsman down --name $cluster; }

# Prints the identity and the contents of the objects that amd64 stores.
stored_objects() {
  raftsman get configmaps,secrets,services --namespace stored --output \
    'jsonpath={range .items[*]}{.metadata.name} {.metadata.uid} {.data} {.binaryData} {.spec}{"\n"}{end}'
}

expect_objects_from_amd64() {
  stored_objects | diff /amd64/objects - || fail "the objects differ from those that amd64 stored"

  raftsman delete configmap logged --namespace stored
  expect_no_match "the objects after a deletion" "$(stored_objects)" '^logged '
}

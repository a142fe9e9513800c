# What the amd64 side and the guest share.
# shellcheck shell=bash disable=SC2034

# shellcheck source=../vm/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../vm/lib/common.sh"

manifests=$repo/chaos-tests/arm64/manifests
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

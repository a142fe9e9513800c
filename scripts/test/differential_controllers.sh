#!/usr/bin/env bash
# Stage "differential-controllers": the same workloads on kube-controller-manager and raftsman.
# See chaos-tests/differential/README.md.
set -euo pipefail

# shellcheck source=common.sh
. scripts/test/common.sh

directory=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -rf "$directory"' EXIT

kubeconfigs=("$directory"/{kubernetes,raftsman}/admin.kubeconfig)
controllers=$(printf '%s-controller,' deployment replicaset statefulset daemonset job cronjob disruption garbage-collector)

chaos-tests/differential/peer.sh "$directory/kubernetes" &
"$RAFTSMAN" up --api-only --dir "$directory/raftsman" --controllers="${controllers}persistentvolume-binder" &
for kubeconfig in "${kubeconfigs[@]}"; do await_start "$directory" test -s "$kubeconfig"; done

# The publisher's ConfigMap shows that the controllers have started.
kube-controller-manager --kubeconfig="${kubeconfigs[0]}" --leader-elect=false --secure-port=0 \
  --controllers="${controllers}persistentvolumeclaim-protection-controller,root-ca-certificate-publisher-controller" \
  --kube-api-qps=1000 --kube-api-burst=1000 --feature-gates=DeploymentReplicaSetTerminatingReplicas=true \
  >"$directory/kubernetes/controllers.log" 2>&1 &
await_start "$directory" kubectl --kubeconfig "${kubeconfigs[0]}" get --raw /api/v1/namespaces/default/configmaps/kube-root-ca.crt

read -ra options <<<"${DIFFERENTIAL_OPTIONS:-}"
# Debian's Python, for its YAML module.
/usr/bin/python3 -B -u chaos-tests/differential/controllers.py "${kubeconfigs[@]}" "${options[@]}"

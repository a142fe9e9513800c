#!/usr/bin/env bash
# peer.sh DIR [FLAG...]: runs etcd and kube-apiserver from the PATH until it is terminated, and writes DIR/admin.kubeconfig
# once they are ready. The flags are for kube-apiserver. The ports are fixed, so run it under scripts/isolate.sh.
set -euo pipefail
mkdir -p "$1"
cd "$1"
trap 'jobs -p | xargs -r kill -KILL; wait' EXIT

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
openssl ecparam -name prime256v1 -genkey -noout -out tokens.key

# Features that raftsman implements and 1.36 disables by default.
gates=(ClusterTrustBundle ClusterTrustBundleProjection CrossNamespaceVolumeDataSource PodCertificateRequest)
if [[ $(kube-apiserver --version) == *v1.34.* ]]; then
  # What 1.36 enables by default.
  gates+=(ClearingNominatedNodeNameAfterBinding ContainerRestartRules DRAConsumableCapacity
    DRADeviceBindingConditions DRADeviceTaints DRAExtendedResource DRAPartitionableDevices
    DeploymentReplicaSetTerminatingReplicas EnvFiles HPAConfigurableTolerance HostnameOverride ImageVolume
    MutableCSINodeAllocatableCount RelaxedServiceNameValidation ResourceHealthStatus StrictIPCIDRValidation)
fi

# Trades memory for the CPU time of garbage collection.
export GOGC=800

etcd --data-dir etcd --unsafe-no-fsync >etcd.log 2>&1 &
# In raftsman, a controller adds the not-ready taint, not an admission plugin.
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --bind-address=127.0.0.1 --secure-port=16443 \
  --token-auth-file=tokens.csv --authorization-mode=RBAC --allow-privileged --service-cluster-ip-range=10.96.0.0/16 \
  --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=tokens.key \
  --service-account-signing-key-file=tokens.key --feature-gates="$(printf '%s=true,' "${gates[@]}")" \
  --enable-priority-and-fairness=false "${@:2}" \
  --runtime-config=certificates.k8s.io/v1beta1=true --disable-admission-plugins=TaintNodesByCondition >apiserver.log 2>&1 &

cat >starting.kubeconfig <<END
current-context: peer
contexts: [{name: peer, context: {cluster: peer, user: admin}}]
clusters: [{name: peer, cluster: {server: "https://127.0.0.1:16443", certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
END
until kubectl --kubeconfig starting.kubeconfig get --raw /readyz >/dev/null 2>&1; do
  [ $SECONDS -lt 120 ] || { tail etcd.log apiserver.log >&2; exit 1; }
  sleep 1
done
mv starting.kubeconfig admin.kubeconfig
wait -n

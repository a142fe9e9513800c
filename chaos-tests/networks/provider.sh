#!/usr/bin/env bash
# Usage: provider.sh [STEP...]. Three masters at a simulated cloud provider, with public and floating addresses.
set -euo pipefail
[ "${1:-}" = unshared ] || exec unshare --net --mount "$0" unshared "$@"
shift
[ $# -gt 0 ] || set -- encryption balancer volume timing hook

# shellcheck source=lab.sh
. chaos-tests/networks/lab.sh

# A deprecated range (RFC 7526), because raftsman treats the documentation ranges as private. The lab has no uplink.
public=192.88.99
vip=198.51.100.1
floating=198.51.100.2
uninitialized=node.cloudprovider.kubernetes.io/uninitialized
excluded=node.kubernetes.io/exclude-from-external-load-balancers

# describe [SETTINGS]
describe() {
  local n

  printf '%s\n' 'cluster: provider' 'kubelet: { cloudProvider: external }' "${1:-}" hosts:
  for n in 1 2 3; do
    echo "- { name: m$n, address: $public.1$n, roles: [master, node], providerID: 'lab://$n' }"
  done
} >cluster.yaml

responds() { curl -sS -m 2 "http://$1/" | grep confidential; }
has_addresses() { [ "$(kubectl get service "$1" -o 'jsonpath={.status.loadBalancer.ingress[*].ip}' "${@:3}")" = "$2" ]; }
has_event() { kubectl get events -A --field-selector "involvedObject.name=$1" | grep -F "$2"; }
expose() { kubectl expose pod web-1 --selector app=web --type LoadBalancer --target-port 8080 --name "$@"; }
has_logged() { grep "addressHook failed.*$1" m?/log/raftsman.log; }
owner() { ip route show "$1" | sed -n 's/.* via 192.0.2.1\(.\) .*/\1/p'; }
is_routed_to() { [ "$(owner $floating)" = "$1" ]; }
api_responds() { kubectl --server "https://$vip:6443" --request-timeout 3s get --raw /readyz; }

assign_public_addresses() {
  local n
  sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,bridge}.send_redirects=0

  for n in 1 2 3; do
    on $n "ip address add $public.1$n/32 dev eth0 && ip route add $public.0/24 via 192.0.2.254 src $public.1$n"
    ip route add "$public.1$n" via "192.0.2.1$n"
  done
}

# Starts a web server on each node. They stay pending until the script, as the cloud controller, removes the taint.
start_servers() {
  local n
  raftsman image load "$RAFTSMAN_IMAGES/busybox.tar"

  for n in 1 2 3; do
    kubectl run "web-$n" --image raftsman.local/busybox:1 --labels app=web \
      --overrides "{\"spec\": {\"nodeSelector\": {\"kubernetes.io/hostname\": \"m$n\"}}}" \
      --command -- sh -c 'echo confidential >/index.html && exec httpd -f -p 8080 -h /'
  done

  [ "$(kubectl get nodes -o 'jsonpath={.items[*].spec.providerID}')" = 'lab://1 lab://2 lab://3' ]
  kubectl wait pods --all --for=condition=PodScheduled=False
  kubectl taint nodes m1 m2 m3 "$uninitialized-"
  kubectl wait pods --all --for=condition=Ready --timeout=90s
}

step_encryption() {
  local address capture
  address=$(kubectl get pod web-2 -o 'jsonpath={.status.podIP}')

  timeout 120 socat -u INTERFACE:bridge CREATE:packets &
  capture=$!
  within 30 test -s packets
  kubectl exec web-1 -- wget -qO- "http://$address:8080/" | grep confidential

  # Plain text on the same path does appear in the capture.
  on 2 "echo control | socat -u - UDP:$public.11:9"
  within 30 grep -a control packets
  kill $capture
  if grep -aq confidential packets; then return 1; fi
}

step_balancer() {
  expose web --port 80
  within 30 has_event web 'no IPv4 load balancer addresses'

  describe 'network: { nodeLoadBalancer: true }'
  deploy
  within 60 has_addresses web "$public.11 $public.12 $public.13"
  within 30 responds $public.13
  # Restarted nodes stay initialized.
  if kubectl get nodes -o 'jsonpath={.items[*].spec.taints}' | grep -F $uninitialized; then return 1; fi

  expose classed --port 81 --overrides '{"spec": {"loadBalancerClass": "example.com/other"}}'
  expose second --port 80
  expose ssh --port 22
  within 30 has_event second 'another Service uses port'
  within 30 has_event ssh 'ports free'
  has_addresses classed ''
  has_addresses second ''
  has_addresses ssh ''
  ssh -n root@$public.11 true

  kubectl create namespace shop
  kubectl -n shop create service loadbalancer shop --tcp 82
  within 30 has_addresses shop "$public.11 $public.12 $public.13" -n shop
  kubectl label namespace shop raftsman.io/tenant=true
  within 30 has_addresses shop '' -n shop

  kubectl -n shop delete service shop
  kubectl delete service web classed second ssh
}

step_volume() {
  kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data, annotations: { volume.kubernetes.io/selected-node: m3 } }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } }
END
  kubectl wait pvc/data '--for=jsonpath={.status.phase}=Bound'

  sed -i '/name: m3/d' cluster.yaml
  deploy_fails 'the only copy of the volumes default/data'
  kubectl get node m3
}

step_timing() {
  local n

  # Lease reads begin only once every master has the new profile.
  describe 'timing: { raft: wan, reads: lease }'
  deploy
  [ "$(grep -c 'm1: restarted' deploy.log)" = 2 ]

  for n in 1 2 3; do
    on $n "grep -q 'raft: wan' /etc/raftsman/config.yaml && grep -q 'reads: lease' /etc/raftsman/config.yaml"
  done
}

# The provider's API: reads lines of `ADDRESS HOST_NAME`.
route_floating_addresses() {
  local address host

  while read -r address host; do
    ip route replace "$address" via "192.0.2.1${host#m}"
  done
}

# Leaves one machine off.
step_hook() {
  local leader

  mkfifo requests
  route_floating_addresses <>requests &
  relay=$!

  printf '%s\n' '#!/bin/sh' ". $lab/outage" "echo \"\$1 \$2\" >$lab/requests" >hook
  : >outage
  describe "vip: $vip
timing: { raft: wan }
files: [{ source: hook, path: /etc/raftsman/hook, roles: [master] }]
network: { addressHook: /etc/raftsman/hook, loadBalancer: { pools: [$floating-$floating] } }"
  deploy_fails 'is not executable'
  chmod +x hook
  deploy
  api_responds

  echo 'exit 3' >outage
  expose floating --port 80
  within 30 has_logged "$floating.*exit status: 3"
  has_addresses floating $floating

  echo 'sleep 600' >outage
  within 60 on "$(owner $vip)" "pgrep -xf 'sleep 600'"
  kubectl create configmap written-while-the-hook-hangs
  raftsman status

  : >outage
  within 60 has_logged 'timed out'
  within 60 responds $floating
  within 60 on "$(owner $vip)" "! pgrep -xf 'sleep 600'"

  # Both addresses are to be on the machine that fails.
  leader=$(owner $vip)
  kubectl label nodes -l "kubernetes.io/hostname!=m$leader" $excluded=true
  within 60 is_routed_to "$leader"
  kubectl label nodes --all "$excluded-"

  power_off "m$leader"
  within 60 api_responds
  within 60 responds $floating
}

for step in "$@"; do
  declare -F "step_$step" >/dev/null || { echo "unknown step $step" >&2; exit 1; }
done

prepare_workstation
for n in 1 2 3; do power_on $n; done
assign_public_addresses

cd "$lab"
export KUBECONFIG=$lab/raftsman-pki/admin.kubeconfig
describe
deploy
grep -q 'public addresses must be encrypted' deploy.log
start_servers

for step in "$@"; do
  echo "== $step"
  "step_$step"
done

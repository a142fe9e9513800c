#!/usr/bin/env bash
# Measures the CPU time that a node's agent spends on one request for each metrics path, TLS included.
#
#   scripts/bench-scrape.sh [--active] NODE IMAGE [PODS] [REQUESTS]
#
# Runs PODS (default 110) pods of IMAGE on NODE, in a new namespace that it deletes afterwards. IMAGE must keep running,
# as the pause image does. NODE should be idle, have room for the pods, and not be a master, whose work would count too.
# Idle pods are the cheapest to report. With --active, each pod instead runs IMAGE's `ping` (busybox has one), which wakes
# once a second and sends a packet to the first of these pods. Requests are then a second apart, so that each finds all
# counters changed. A node never compresses, so `Accept-Encoding` has no effect.
# Uses kubectl's current context. The agent reports its CPU time in steps of 10 ms, so keep REQUESTS high (default 100,
# or 30 with --active).
#
# It starts no cluster. For one without a route off this machine, run `scripts/isolate.sh raftsman up --name NAME`, and then
# this script under `scripts/isolate.sh --cluster NAME`.
set -euo pipefail

fail() { echo "bench-scrape.sh: $*" >&2; exit 1; }
active=false default_requests=100
if [ "${1:-}" = --active ]; then
  active=true default_requests=30
  shift
fi
[[ $# -ge 2 && $# -le 4 && $* != *--active* && $1 != -* ]] ||
  fail "usage: scripts/bench-scrape.sh [--active] NODE IMAGE [PODS] [REQUESTS]"
node=$1 image=$2 pods=${3:-110} requests=${4:-$default_requests}
[[ $pods =~ ^[1-9][0-9]*$ && $requests =~ ^[1-9][0-9]*$ ]] || fail "PODS and REQUESTS must be positive integers"
command -v kubectl >/dev/null || fail "kubectl is missing"

get() { kubectl get --raw "/api/v1/nodes/$node/proxy/$1"; }
cpu_seconds() { get metrics | awk '$1 == "process_cpu_seconds_total" { print $2 }'; }
get metrics >/dev/null || fail "cannot read the metrics of node $node"

namespace=bench-scrape-$RANDOM
kubectl create namespace "$namespace" >&2
trap 'kubectl delete namespace "$namespace" >&2' EXIT

# deploy NAME REPLICAS ADDRESS: with --active, the pods ping ADDRESS.
deploy() {
  local command=null capabilities='[]'
  if $active; then command="[ping, -q, \"$3\"]" capabilities='[NET_RAW]'; fi
  kubectl create --namespace "$namespace" --filename - >&2 <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1}
spec:
  replicas: $2
  # Long enough for a command to fail.
  minReadySeconds: 5
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}}
    spec:
      nodeSelector: {kubernetes.io/hostname: "$node"}
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "$image"
        imagePullPolicy: IfNotPresent
        command: $command
        securityContext: {capabilities: {add: $capabilities}}
        resources: {requests: {cpu: 1m}, limits: {cpu: 500m}}
END
  kubectl rollout status --namespace "$namespace" --timeout 10m "deployment/$1" >&2
}
deploy first 1 127.0.0.1
address=$(kubectl get pods --namespace "$namespace" --selector app=first --output 'jsonpath={.items[0].status.podIP}')
deploy others $((pods - 1)) "$address"

# A cgroup counts as idle three seconds after the agent first read its current counters.
get metrics/resource >/dev/null
sleep 4

# /healthz shows the cost of a request itself, and of the agent's other work meanwhile.
printf '%-40s %10s %10s\n' PATH 'CPU (ms)' BYTES
for path in healthz metrics metrics/cadvisor metrics/resource metrics/probes \
  'stats/summary?only_cpu_and_memory=true' stats/summary; do
  # The first request opens the files.
  bytes=$(get "$path" | wc -c)
  before=$(cpu_seconds)
  for _ in $(seq "$requests"); do
    if $active; then sleep 1; fi
    get "$path" >/dev/null
  done
  after=$(cpu_seconds)
  awk -v path="/$path" -v before="$before" -v after="$after" -v requests="$requests" -v bytes="$bytes" \
    'BEGIN { printf "%-40s %10.2f %10d\n", path, (after - before) * 1000 / requests, bytes }'
done

# Everything that the agent does without requests, including one sample for the usage history.
before=$(cpu_seconds)
sleep 60
after=$(cpu_seconds)
awk -v before="$before" -v after="$after" \
  'BEGIN { printf "%-40s %10.2f\n", "a minute without requests", (after - before) * 1000 }'

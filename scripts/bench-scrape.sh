#!/usr/bin/env bash
# Measures the CPU time that a node's agent spends on one request for each metrics path, TLS included.
#
#   scripts/bench-scrape.sh NODE IMAGE [PODS] [REQUESTS]
#
# Runs PODS (default 110) pods of IMAGE on NODE, in a new namespace that it deletes afterwards. IMAGE must keep running,
# as the pause image does. NODE should be idle, have room for the pods, and not be a master, whose work would count too.
# Idle pods are cheaper to report than those that use CPU time. A node never compresses, so `Accept-Encoding` has no effect.
# Uses kubectl's current context. The agent reports its CPU time in steps of 10 ms, so keep REQUESTS (default 100) high.
set -euo pipefail

fail() { echo "bench-scrape.sh: $*" >&2; exit 1; }
[ $# -ge 2 ] || fail "usage: scripts/bench-scrape.sh NODE IMAGE [PODS] [REQUESTS]"
node=$1 image=$2 pods=${3:-110} requests=${4:-100}
[[ $pods =~ ^[1-9][0-9]*$ && $requests =~ ^[1-9][0-9]*$ ]] || fail "PODS and REQUESTS must be positive integers"
command -v kubectl >/dev/null || fail "kubectl is missing"

get() { kubectl get --raw "/api/v1/nodes/$node/proxy/$1"; }
cpu_seconds() { get metrics | awk '$1 == "process_cpu_seconds_total" { print $2 }'; }
get metrics >/dev/null || fail "cannot read the metrics of node $node"

namespace=bench-scrape-$RANDOM
kubectl create namespace "$namespace" >&2
trap 'kubectl delete namespace "$namespace" >&2' EXIT
kubectl create --namespace "$namespace" --filename - >&2 <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: $pods
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec:
      nodeSelector: {kubernetes.io/hostname: "$node"}
      containers:
      - {name: idle, image: "$image", imagePullPolicy: IfNotPresent, resources: {requests: {cpu: 1m}, limits: {cpu: 500m}}}
END
kubectl rollout status --namespace "$namespace" --timeout 10m deployment/idle >&2

# /healthz shows the cost of a request itself, and of the agent's other work meanwhile.
printf '%-40s %10s %10s\n' PATH 'CPU (ms)' BYTES
for path in healthz metrics metrics/cadvisor metrics/resource metrics/probes \
  'stats/summary?only_cpu_and_memory=true' stats/summary; do
  # The first request opens the files.
  bytes=$(get "$path" | wc -c)
  before=$(cpu_seconds)
  for _ in $(seq "$requests"); do get "$path" >/dev/null; done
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

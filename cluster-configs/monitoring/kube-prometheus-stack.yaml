# Values for the chart kube-prometheus-stack. It looks for pods of components that raftsman has built in.
# See docs/monitoring.md.

# The scheduler and the controllers run in the leading master, and report in its /metrics.
kubeScheduler:
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}
kubeControllerManager:
  jobNameOverride: apiserver
  service: {enabled: false}
  serviceMonitor: {enabled: false}

# alerts.yaml and dashboard.json cover the store.
kubeEtcd:
  enabled: false

# Each node's DNS server reports in the node's /metrics.
coreDns:
  service: {enabled: false}
  serviceMonitor: {enabled: false}

# The Service proxy runs in each node's agent. The Prometheus operator lists all nodes in its Service for kubelets.
# Nodes need `kubelet.proxyMetricsBindAddress: 0.0.0.0:10249`; otherwise set `enabled: false` here.
kubeProxy:
  service: {enabled: false}
  serviceMonitor:
    selector:
      matchLabels: {k8s-app: kubelet}
    relabelings:
    - {sourceLabels: [__address__], regex: '(.+):\d+', replacement: '$1:10249', targetLabel: __address__}
    - {replacement: kube-proxy, targetLabel: job}

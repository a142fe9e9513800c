apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [""], resources: [nodes, pods, services, endpoints], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yaml: |
    global: {scrape_interval: 2s, evaluation_interval: 2s}
    rule_files: [/rules/alerts.yaml]
    scrape_configs:
    - job_name: apiserver
      kubernetes_sd_configs: [{role: endpoints}]
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, server_name: kubernetes}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      relabel_configs:
      - source_labels: [__meta_kubernetes_service_label_component, __meta_kubernetes_endpoint_port_name]
        regex: apiserver;https
        action: keep
    - job_name: nodes
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    - job_name: cadvisor
      kubernetes_sd_configs: [{role: node}]
      scheme: https
      metrics_path: /metrics/cadvisor
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      containers:
      - name: prometheus
        image: raftsman.local/busybox:1
        command: [/prometheus, --config.file=/config/prometheus.yaml, --storage.tsdb.path=/data]
        readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 1}
        volumeMounts:
        - {name: binary, mountPath: /prometheus, readOnly: true}
        - {name: config, mountPath: /config}
        - {name: rules, mountPath: /rules}
        - {name: data, mountPath: /data}
      volumes:
      - {name: binary, hostPath: {path: BINARY_PATH, type: File}}
      - {name: config, configMap: {name: prometheus}}
      - {name: rules, configMap: {name: prometheus-rules}}
      - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec: {type: NodePort, selector: {app: prometheus}, ports: [{port: 9090}]}

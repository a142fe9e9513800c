apiVersion: v1
kind: ServiceAccount
metadata: {name: patroni}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules:
- {apiGroups: [""], resources: [endpoints], verbs: [get, list, watch, create, update, patch, delete]}
- {apiGroups: [""], resources: [pods], verbs: [get, list, watch, update, patch]}
- {apiGroups: [""], resources: [services], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni, namespace: default}]
---
# Without a selector: Patroni writes the Endpoints.
apiVersion: v1
kind: Service
metadata: {name: patroni}
spec: {type: NodePort, ports: [{name: postgresql, port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: patroni}
spec:
  serviceName: patroni
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: patroni}}
  template:
    metadata: {labels: {app: patroni, cluster-name: patroni}}
    spec:
      serviceAccountName: patroni
      securityContext: {fsGroup: 999}
      containers:
      - name: patroni
        image: raftsman.local/patroni:1
        readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - name: PATRONI_CONFIGURATION
          value: |
            scope: patroni
            name: $(POD_NAME)
            kubernetes:
              labels: {app: patroni}
              use_endpoints: true
              pod_ip: $(POD_IP)
              ports: [{name: postgresql, port: 5432}]
            restapi: {listen: "0.0.0.0:8008", connect_address: "$(POD_IP):8008"}
            watchdog: {mode: "off"}
            bootstrap:
              dcs: {ttl: 25, loop_wait: 1, retry_timeout: 10, synchronous_mode: true}
            postgresql:
              listen: 0.0.0.0:5432
              connect_address: $(POD_IP):5432
              data_dir: /var/lib/postgresql/data
              pgpass: /tmp/pgpass
              authentication: {superuser: {username: postgres}, replication: {username: standby}}
              pg_hba: [local all all trust, host all all all trust, host replication all all trust]
              parameters: {unix_socket_directories: /tmp, jit: "off"}
      volumes: [{name: data, emptyDir: {}}]

# The controller's ServiceAccount, RBAC rules and Deployment.
apiVersion: v1
kind: ServiceAccount
metadata: { name: api-sla-controller, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: api-sla-controller }
rules:
- { apiGroups: [samples.raftsman.io], resources: [api-slas], verbs: [get, list, watch] }
- { apiGroups: [samples.raftsman.io], resources: [api-slas/status], verbs: [patch] }
- { apiGroups: [''], resources: [pods], verbs: [list] }
- { apiGroups: [apps], resources: [replicasets], verbs: [get] }
- { apiGroups: [''], resources: [replicationcontrollers/scale], verbs: [get, patch] }
- { apiGroups: [apps], resources: [deployments/scale, replicasets/scale, statefulsets/scale], verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: api-sla-controller }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: api-sla-controller }
subjects:
- { kind: ServiceAccount, name: api-sla-controller, namespace: kube-system }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: api-sla-controller, namespace: kube-system }
spec:
  # There is no leader election, so a second replica would scale each workload twice.
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: api-sla-controller } }
  template:
    metadata: { labels: { app: api-sla-controller } }
    spec:
      serviceAccountName: api-sla-controller
      containers:
      - name: controller
        image: raftsman.local/python:1
        imagePullPolicy: IfNotPresent
        command: [python3, /controller/controller.py]
        resources: { requests: { cpu: 10m, memory: 48Mi } }
        securityContext:
          runAsNonRoot: true
          runAsUser: 65534
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: { drop: [ALL] }
        volumeMounts:
        - { name: controller, mountPath: /controller }
      volumes:
      - { name: controller, configMap: { name: api-sla-controller } }

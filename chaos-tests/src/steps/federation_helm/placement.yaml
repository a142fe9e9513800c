apiVersion: v1
kind: Namespace
metadata:
  name: shop-templates
  labels: {federation.raftsman.io/template-for: shop}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata: {name: web, namespace: shop-templates}
---
apiVersion: federation.raftsman.io/v1alpha1
kind: PlacementPolicy
metadata: {name: web, namespace: shop-templates}
spec:
  resources:
  - {group: apps, resource: deployments}
  - {group: autoscaling, resource: horizontalpodautoscalers}
  - {group: multicluster.x-k8s.io, resource: serviceexports}
  - {resource: services}
  strategy: Divide
  rollout: {order: [FIRST_CLUSTER], pauseSeconds: 1}

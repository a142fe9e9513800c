# The API-Sla CRD and its controller: kubectl apply -k cluster-configs/samples/api-sla
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [kind.yaml, controller.yaml]
configMapGenerator:
- name: api-sla-controller
  namespace: kube-system
  files: [controller.py]

# A token of the service account `ci` that is good until this Secret or the account is deleted: docs/security.md.
apiVersion: v1
kind: Secret
metadata:
  name: ci-token
  annotations:
    kubernetes.io/service-account.name: ci
type: kubernetes.io/service-account-token

# A token for the service account `ci`. It is valid until this Secret or the account is deleted. See docs/security.md.
apiVersion: v1
kind: Secret
metadata:
  name: ci-token
  annotations:
    kubernetes.io/service-account.name: ci
type: kubernetes.io/service-account-token

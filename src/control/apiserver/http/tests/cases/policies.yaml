# Admission, authorization, certificates, flow control and classes of pods. ../built_in_cases.rs describes the format.

admissionregistration.k8s.io/v1/ValidatingWebhookConfiguration:
- create: {metadata: {name: a.static.k8s.io}}
  update: {metadata: {labels: {a: a}}}
  warnings: 1
- create:
    webhooks:
    - {name: a.b.test, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https:a.test'}}
    - {name: b.b.test, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https:///a.test'}}
    - {name: c.b.test, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'HTTPS://a.test'}}
  rejected: ['webhooks[0].clientConfig.url', 'webhooks[1].clientConfig.url']
- create: {webhooks: [{name: a.b.test, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {name: a}}}]}
  rejected: ['webhooks[0].clientConfig.service.name']

admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy:
- status:
    status:
      typeChecking:
        expressionWarnings:
        - {warning: ' ', fieldRef: 'spec.validations[0].expression'}
        - {warning: a, fieldRef: 'a.test/b c é'}
        - {warning: a, fieldRef: "$..a['b', 1:2][*][?(@.c == 'd)')]"}
- status:
    status:
      typeChecking:
        expressionWarnings:
        - {warning: a, fieldRef: /a}
        - {warning: a, fieldRef: 192.0.2.1}
        - {warning: a, fieldRef: 'a[b]'}
        - {warning: a, fieldRef: 'a....b'}
        - {warning: a, fieldRef: 'a[?(*)]'}
  rejected:
  - status.typeChecking.expressionWarnings[0].fieldRef
  - status.typeChecking.expressionWarnings[1].fieldRef
  - status.typeChecking.expressionWarnings[2].fieldRef
  - status.typeChecking.expressionWarnings[3].fieldRef
  - status.typeChecking.expressionWarnings[4].fieldRef

admissionregistration.k8s.io/v1/MutatingAdmissionPolicy:
- create: {spec: {variables: [{name: a, expression: 'Object{}'}]}}
  rejected: ['spec.variables[0].expression']

rbac.authorization.k8s.io/v1/ClusterRole:
- create: {aggregationRule: {clusterRoleSelectors: [{matchLabels: {a b: c}}]}}
  rejected: ['aggregationRule.clusterRoleSelectors[0]', 'aggregationRule.clusterRoleSelectors[0].matchLabels']

certificates.k8s.io/v1beta1/PodCertificateRequest:
- create: {metadata: {labels: {a: b}, annotations: {a: b}}}
  status: {metadata: {labels: {a: c}, annotations: null, finalizers: [a.test/b]}}
  stored: {/metadata/labels/a: b, /metadata/annotations/a: b, /metadata/finalizers: null}

certificates.k8s.io/v1/CertificateSigningRequest:
# For O=system:masters.
- create:
    spec:
      signerName: kubernetes.io/kube-apiserver-client
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIZ01JR0hBZ0VBTUNVeENqQUlCZ05WQkFNTUFXRXhGekFWQmdOVkJBb01Ebk41YzNSbGJUcHRZWE4wWlhKegpNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUVrckVjM3VmUVM2eEhNVVFRRGo4eitSOHdDeUw2CkVYNHRKMUdHZG15VTBiUVF4NHFOOFI4QWViYm10SVMwY2hDUjBBcExueHRCSWRSOUp5NlIwT1ZZLzZBQU1Bb0cKQ0NxR1NNNDlCQU1DQTBnQU1FVUNJUURwbFRHTHRFRUNZcUEzRmlwYjVab0hIM0ZYdGRqOXkzUkt4R1g4TnVQRQpFZ0lnRVMwdFZXdzZPeWVRLzhjMElTeWU1Nno2WE5tZEtGaXEyaURKZmVLMm5sMD0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  code: 403
- create: {spec: {signerName: kubernetes.io/kube-apiserver-client}}
# With a P-521 key.
- create:
    spec:
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlJQlRqQ0JzUUlCQURBTU1Rb3dDQVlEVlFRRERBRmhNSUdiTUJBR0J5cUdTTTQ5QWdFR0JTdUJCQUFqQTRHRwpBQVFBbjhsd2o2d1ZQRk05bm4wM2dNSE1OeUE1R3I4THB0ejEwTUdDajUxT29MNTFRWHV5TnJPOWI2Z0g2dUsvCnhYT21KV0xnY0RkOXBQbkpZaEtyRDJtMGNEUUJ3UDRHa2VmYWh0UngvRm92QjJUZ0t4TGMvcEZvR2VYRHJDNncKUWRSRzhzMzUzWjJ0NG1XZFo3eThoUHExR0ErbTMvT2wzNnhmY1ZlUUg0TlU3ZmI0dncrZ0FEQUtCZ2dxaGtqTwpQUVFEQkFPQml3QXdnWWNDUVNVOWRDd3FTM1J4dnY1MXc5MVdQQ3R1Rk83MXRUWGpQYmFoK0hoclpOdVVvOXZNCmFVSVovQWJFZ01uaVNxTW9LcS9rMEdCeVg1SUtpQXl3ZHhBNUJVNjJBa0lCd3JTak8xTGdBZ3JQNHoxZHZ2c3MKTE1wNnpRcU5XZXYrek9hMkNBZXRrcG9EZ3YyMkRYcjdzdjJTa1hLcmwwL09ZYUNscFRmOXJuT1JOWGJmeUpNNApMNWs9Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
- create: {spec: {signerName: kubernetes.io/legacy-unknown}}
  rejected: [spec.signerName]

flowcontrol.apiserver.k8s.io/v1/PriorityLevelConfiguration:
- create: {metadata: {annotations: {flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares: ''}}}
  rejected: [metadata.annotations]

scheduling.k8s.io/v1/PriorityClass:
- create: {metadata: {name: system-a}, value: 2000000000}
  rejected: [metadata.name]
- create: {metadata: {name: system-cluster-critical}, value: 2000000000, globalDefault: true}
  rejected: [metadata.name]

node.k8s.io/v1/RuntimeClass:
- create: {overhead: {podFixed: {cpu: 100u}}}
  stored: {/overhead/podFixed/cpu: 100u}

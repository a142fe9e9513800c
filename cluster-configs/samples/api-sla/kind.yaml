# The API-Sla CRD: the success rate and latency that an API must meet, and the maximum cost of its pods.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: api-slas.samples.raftsman.io
spec:
  group: samples.raftsman.io
  scope: Namespaced
  names: { kind: API-Sla, listKind: API-SlaList, plural: api-slas, singular: api-sla, shortNames: [sla] }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    additionalPrinterColumns:
    - { name: Kept, type: string, jsonPath: '.status.conditions[?(@.type=="Kept")].status' }
    - { name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Kept")].reason' }
    - { name: Percent, type: number, jsonPath: .status.percent }
    - { name: Latency, type: string, jsonPath: .status.latency }
    - { name: Cost, type: number, jsonPath: .status.cost }
    - { name: Pods, type: integer, jsonPath: .status.pods }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
    schema:
      openAPIV3Schema:
        type: object
        description: The success rate and latency that an API must meet, and the maximum cost of its pods.
        required: [spec]
        properties:
          spec:
            type: object
            required: [selector, port, percent, latency, cost]
            properties:
              selector:
                type: object
                description: Labels of the pods that serve the API. The pods must belong to a scalable workload.
                minProperties: 1
                additionalProperties: { type: string }
              port: { type: integer, minimum: 1, maximum: 65535, description: HTTP port of the pods. }
              path: { type: string, default: /, pattern: ^/, description: Path to probe. }
              percent:
                type: number
                minimum: 0
                maximum: 100
                description: Percentage of requests that must succeed within the latency.
              latency: { type: string, pattern: '^[1-9][0-9]{0,5}ms$', description: 'Maximum response time, such as 200ms.' }
              cost: { type: number, minimum: 0, description: Maximum total cost of the pods. }
              price: { type: number, default: 1, description: Cost of one pod. }
            x-kubernetes-validations:
            - { rule: self.price > 0.0, message: price must be greater than 0, fieldPath: .price }
            - { rule: self.cost >= self.price, message: cost must be at least the price of one pod, fieldPath: .cost }
          status:
            type: object
            properties:
              percent: { type: number }
              latency: { type: string }
              cost: { type: number }
              pods: { type: integer }
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status, reason, message, lastTransitionTime]
                  properties:
                    type: { type: string }
                    status: { type: string, enum: ['True', 'False', Unknown] }
                    reason: { type: string }
                    message: { type: string }
                    lastTransitionTime: { type: string, format: date-time }

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterreports.federation.raftsman.io
spec:
  group: federation.raftsman.io
  scope: Namespaced
  names: {kind: ClusterReport, listKind: ClusterReportList, plural: clusterreports, singular: clusterreport}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Cluster, type: string, jsonPath: .spec.cluster}
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: Withdrawn, type: boolean, jsonPath: .spec.withdrawn}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: What a member tells the other clusters about itself.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [cluster, type]
            properties:
              cluster: {type: string, maxLength: 63}
              type: {type: string, maxLength: 63}
              withdrawn: {type: boolean}
              content: {x-kubernetes-preserve-unknown-fields: true, nullable: true}
          status:
            type: object
            properties:
              error: {type: string, description: Why the hub rejected this report.}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: peerreports.federation.raftsman.io
spec:
  group: federation.raftsman.io
  scope: Namespaced
  names: {kind: PeerReport, listKind: PeerReportList, plural: peerreports, singular: peerreport}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Cluster, type: string, jsonPath: .spec.cluster}
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: Withdrawn, type: boolean, jsonPath: .spec.withdrawn}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: A ClusterReport that the hub has validated.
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

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterproperties.about.k8s.io
  annotations:
    api-approved.kubernetes.io: unapproved, an independent implementation of KEP-2149
spec:
  group: about.k8s.io
  scope: Cluster
  names: {kind: ClusterProperty, listKind: ClusterPropertyList, plural: clusterproperties, singular: clusterproperty}
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Value, type: string, jsonPath: .spec.value}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: A property of this cluster, such as its name in the federation.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [value]
            properties:
              value: {type: string, minLength: 1, maxLength: 131072}
          status: {type: object}

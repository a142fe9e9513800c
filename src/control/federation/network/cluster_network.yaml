apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusternetworks.federation.raftsman.io
spec:
  group: federation.raftsman.io
  scope: Cluster
  names: { kind: ClusterNetwork, listKind: ClusterNetworkList, plural: clusternetworks, singular: clusternetwork }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - { name: Pod CIDRs, type: string, jsonPath: .spec.podCidrs }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: The pod network of another member of the federation. Written by raftsman and read by every node.
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [podCidrs, nodes]
              properties:
                podCidrs: { type: array, items: { type: string } }
                overlayPorts: { type: array, items: { type: integer, minimum: 0, maximum: 65535 } }
                nodes:
                  type: array
                  items:
                    type: object
                    required: [name, address, publicKey, podCidrs]
                    properties:
                      name: { type: string }
                      address: { type: string }
                      publicKey: { type: string }
                      podCidrs: { type: array, items: { type: string } }

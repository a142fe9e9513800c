apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: placementpolicies.federation.raftsman.io
spec:
  group: federation.raftsman.io
  scope: Namespaced
  names: {kind: PlacementPolicy, listKind: PlacementPolicyList, plural: placementpolicies, singular: placementpolicy}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Strategy, type: string, jsonPath: .spec.strategy}
    - {name: Objects, type: integer, jsonPath: .status.objects}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Places objects of a template namespace on member clusters.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [resources]
            properties:
              resources:
                description: The objects to place.
                type: array
                minItems: 1
                maxItems: 64
                items:
                  type: object
                  required: [resource]
                  properties:
                    group: {type: string, description: The API group. Omit it for the core group.}
                    resource: {type: string, pattern: '^[a-z][a-z0-9-]*$', description: 'The plural name, such as deployments.'}
                    name: {type: string, minLength: 1}
                    selector: &selector
                      type: object
                      x-kubernetes-map-type: atomic
                      properties:
                        matchLabels: {type: object, additionalProperties: {type: string}}
                        matchExpressions:
                          type: array
                          items:
                            type: object
                            required: [key, operator]
                            properties:
                              key: {type: string}
                              operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                              values: {type: array, items: {type: string}}
              clusters: &clusters
                description: Selects clusters. All given fields must match; none selects every cluster.
                type: object
                properties:
                  names: {type: array, minItems: 1, items: {type: string}}
                  zones: {type: array, minItems: 1, items: {type: string}}
                  selector: *selector
              strategy:
                description: Duplicate gives each cluster all replicas. Divide splits spec.replicas by weight.
                type: string
                enum: [Duplicate, Divide]
                default: Duplicate
              weights:
                description: The first entry that matches a cluster sets its weight. Other clusters have weight 1.
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [clusters, weight]
                  properties:
                    clusters: *clusters
                    weight: {type: integer, minimum: 0, maximum: 1000000}
              overrides:
                description: JSON patches (RFC 6902) for the copies in some clusters, applied in order.
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [resource, patch]
                  properties:
                    clusters: *clusters
                    group: {type: string}
                    resource: {type: string}
                    name: {type: string, minLength: 1}
                    patch:
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [op, path]
                        properties:
                          op: {type: string, enum: [add, remove, replace]}
                          path: {type: string, pattern: '^/'}
                          value: {x-kubernetes-preserve-unknown-fields: true}
              dependencies:
                description: Also place the ConfigMaps, Secrets and ServiceAccounts that a pod template names.
                type: boolean
                default: true
              failoverSeconds:
                description: How long a cluster must be unhealthy before its stateless replicas move.
                type: integer
                minimum: 0
                maximum: 31536000
                default: 3
              returnSeconds:
                description: How long a cluster must be healthy before replicas move to it.
                type: integer
                minimum: 0
                maximum: 31536000
                default: 30
              unreadySeconds:
                description: How long stateless replicas may be unready in a cluster before others replace them. 60 if omitted.
                type: integer
                minimum: 1
                maximum: 31536000
              rollout:
                description: Updates one cluster at a time, and stops at the first that fails. Without it, all are updated at once.
                type: object
                properties:
                  order: {type: array, maxItems: 256, items: {type: string}, description: The clusters to update first. The others follow by name.}
                  pauseSeconds: {type: integer, minimum: 0, maximum: 31536000, default: 5, description: The time between one cluster's readiness and the next one's update.}
                  hold: {type: array, maxItems: 256, items: {type: string}, description: Clusters that keep their version.}
          status:
            type: object
            properties:
              objects: {type: integer, description: The number of objects that this policy places.}
              clusters:
                type: array
                items:
                  type: object
                  properties:
                    name: {type: string}
                    healthy: {type: boolean}
                    objects: {type: integer}
                    readyObjects: {type: integer}
                    replicas: {type: integer, description: The replicas assigned to the cluster.}
                    readyReplicas: {type: integer}
              problems: {type: array, items: {type: string}}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    reason: {type: string}
                    message: {type: string}
                    observedGeneration: {type: integer}
                    lastTransitionTime: {type: string, format: date-time}

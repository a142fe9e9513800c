apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: works.federation.raftsman.io
spec:
  group: federation.raftsman.io
  scope: Namespaced
  names: {kind: Work, listKind: WorkList, plural: works, singular: work}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Resource, type: string, jsonPath: .spec.source.resource}
    - {name: Object, type: string, jsonPath: .spec.source.name}
    - {name: Replicas, type: integer, jsonPath: .spec.replicas}
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Message, type: string, jsonPath: .status.message, priority: 1}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: One object for one member cluster. The hub writes the spec, and the member the status.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [source, targetNamespace, version]
            properties:
              source:
                description: The template on the hub.
                type: object
                required: [resource, name]
                properties:
                  resource: {type: string}
                  namespace: {type: string}
                  name: {type: string}
              templateUid: {type: string}
              generation: {type: integer, description: The generation of the template.}
              policyNamespace: {type: string}
              policyGeneration: {type: integer}
              scope: {type: string, description: The UIDs of the template's namespace and CRD. Empty if the template was deleted without its copies.}
              targetNamespace: {type: string, minLength: 1, description: The namespace whose grant the member uses.}
              manifest: {type: object, x-kubernetes-preserve-unknown-fields: true, x-kubernetes-map-type: atomic}
              replicas: {type: integer, minimum: 0, maximum: 4294967295}
              dependencies: {type: array, items: {type: string}, description: 'What the pod template names, as RESOURCE/NAME.'}
              requiredBy: {type: array, items: {type: string}, description: The Works for which this one was placed.}
              revision: {type: string, description: A digest of the manifest without its replicas.}
              outdated: {type: boolean, description: The rollout of a newer revision has not reached this cluster.}
              handover: {type: integer, minimum: 0, maximum: 4294967295, description: The autoscaled replicas of all clusters when the replacement of this copy began.}
              takesOver: {type: boolean, description: An autoscaled copy is scaled up to spec.replicas.}
              withdrawn: {type: boolean, description: Orders the member to delete the object.}
              initial: {type: boolean, description: The hub has had no report on this object from the member.}
              firstVersion: {type: string, description: The version with which an initial Work was created.}
              version: {type: string, description: 'A digest of the spec, and the time at which the hub wrote it.'}
          status:
            type: object
            properties:
              observedVersion: {type: string, maxLength: 64}
              state: {type: string, enum: [Progressing, Ready, Failed, Removed]}
              message: {type: string, maxLength: 1024}
              created: {type: boolean, description: The object has existed in this cluster.}
              hasReadyCondition: {type: boolean, description: The object has a condition of type Ready.}
              revision: {type: string, maxLength: 64}
              readyRevision: {type: string, maxLength: 64, description: The last revision that was ready.}
              revisionTime: {type: string, maxLength: 64, description: When the revision arrived.}
              readyTime: {type: string, maxLength: 64, description: Since when the revision is ready without losing a replica.}
              unreadyTime: {type: string, maxLength: 64, description: Since when replicas are missing.}
              correctionTime: {type: string, maxLength: 64, description: When a local change was last reverted.}
              drift: {type: string, maxLength: 1024, description: A local change that is still in effect.}
              counts:
                description: Replica or pod counts from the object's status.
                type: object
                maxProperties: 16
                additionalProperties: {type: integer, minimum: 0, maximum: 4294967295}

# Cases for what all kinds share. ../built_in_cases.rs describes the format.

v1/ConfigMap:
- create:
    metadata:
      ownerReferences:
      - {apiVersion: v1, kind: Pod, name: a, uid: a}
      - {apiVersion: v1, kind: Pod, name: a, uid: a}
  stored: {/metadata/ownerReferences: [{apiVersion: v1, kind: Pod, name: a, uid: a}]}
  warnings: 1
- create: {metadata: {ownerReferences: [{apiVersion: apps/, kind: Pod, name: '', uid: a}]}}
  rejected: [metadata.ownerReferences.apiVersion, metadata.ownerReferences.name]
- create: {metadata: {ownerReferences: [{apiVersion: v1, kind: Event, name: a, uid: a}]}}
  rejected: [metadata.ownerReferences]
- create: {metadata: {generateName: a.}}
  rejected: [metadata.generateName]
- create: {metadata: {generateName: a-}}
  update: {metadata: {generateName: b-}}
  stored: {/metadata/generateName: b-}
- update: {metadata: {deletionTimestamp: '2100-01-01T00:00:00Z'}}
  rejected: [metadata.deletionTimestamp]
- create: {metadata: {creationTimestamp: '2100-01-01 00:00Z'}}
  code: 400
- create: {binaryData: {unused-bits: YR==}}
  stored: {/binaryData/unused-bits: YQ==}

rbac.authorization.k8s.io/v1/Role:
- update: {rules: []}
  stored: {/rules: null}

# Volumes, claims and the kinds of storage.k8s.io. ../built_in_cases.rs describes the format.

v1/PersistentVolume:
- create: {spec: {accessModes: [ReadWriteOncePod, ReadWriteOncePod]}}
- create: {spec: {nfs: {}, glusterfs: {endpoints: a, path: a}, cephfs: {}}}
  rejected: [spec.nfs, spec.cephFS, spec.csi]
- create: {spec: {csi: null, hostPath: {path: /a}, flexVolume: {driver: a}}}
- create: {spec: {csi: null, hostPath: {type: a}}}
  rejected: [spec.hostPath.path]
- create: {spec: {csi: null, hostPath: {path: /a/..}, persistentVolumeReclaimPolicy: Recycle}}
  rejected: [spec.hostPath.path, spec.persistentVolumeReclaimPolicy]
- create: {spec: {csi: null, hostPath: {path: /a}, local: {path: /a}}}
  rejected: [spec.local]
- create: {spec: {csi: null, glusterfs: {endpoints: a, path: a, endpointsNamespace: ''}}}
  rejected: [spec.glusterfs.endpointsNamespace]
- create: {spec: {csi: null, azureFile: {secretName: a, shareName: a, secretNamespace: ''}}}
  rejected: [spec.azureFile.secretNamespace]
- create: {spec: {csi: null, azureDisk: {diskName: a, diskURI: 'https://a', cachingMode: '', kind: ''}}}
  rejected: [spec.azureDisk.cachingMode, spec.azureDisk.kind]
- create: {spec: {csi: null, azureDisk: {diskName: a, diskURI: 'https://a', fsType: ''}}}
  stored: {/spec/azureDisk/fsType: ''}
- create: {spec: {csi: null, quobyte: {registry: '2001:db8::1', volume: a}}}
  rejected: [spec.quobyte.registry]
- create: {spec: {csi: null, quobyte: {registry: a, volume: a, tenant: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}}
  rejected: [spec.quobyte.tenant]
- create: {spec: {csi: null, iscsi: {targetPortal: a, iqn: eui-0123456789abcdef, initiatorName: ''}}}
  rejected: [spec.iscsi.initiatorname]
- create: {metadata: {annotations: {volume.beta.kubernetes.io/mount-options: ro}}}
  rejected: [metadata.annotations.volume.beta.kubernetes.io/mount-options]
- create: {metadata: {annotations: {volume.beta.kubernetes.io/mount-options: ro}}, spec: {csi: null, nfs: {server: a, path: /a}}}
  warnings: 1
- create: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]}}}}
  update: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}
- create: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]}}}}
  update: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/arch, operator: Exists}]}]}}}}
  rejected: [nodeAffinity]

v1/Pod:
- create: {spec: {volumes: [{name: a, gitRepo: {repository: a, directory: /a}}]}}
  rejected: ['spec.volumes[0].gitRepo.directory']
- create: {spec: {volumes: [{name: a, csi: {driver: a, nodePublishSecretRef: {name: A}}}]}}
  rejected: ['spec.volumes[0].csi.name']

v1/PersistentVolumeClaim:
- create: {spec: {dataSourceRef: {kind: PersistentVolumeClaim, name: a, namespace: a}}}
  stored: {/spec/dataSource: null, /spec/dataSourceRef/namespace: a}
- update: {spec: {dataSource: {apiGroup: a.test, kind: A, name: a}}}
  stored: {/spec/dataSource: null}
- create: {spec: {dataSourceRef: {apiGroup: a.test, kind: A, name: a}}}
  update: {spec: {dataSource: null, dataSourceRef: {apiGroup: A}}}
  rejected: [spec]
- update: {spec: {resources: {requests: {storage: '1073741824'}}}}
- update: {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}}
  rejected: [metadata.annotations.volume.beta.kubernetes.io/storage-class]
- create: {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}}
  update: {metadata: {annotations: null}}
  rejected: [metadata.annotations.volume.beta.kubernetes.io/storage-class]
- status: {status: {allocatedResources: {cpu: '-1'}}}
  rejected: [status.allocatedResources]

storage.k8s.io/v1/StorageClass:
- create: {allowedTopologies: [{}]}
  rejected: ['allowedTopologies[0].matchLabelExpressions']

storage.k8s.io/v1/CSINode:
- create: {spec: {drivers: []}}
  stored: {/spec/drivers: null}

storage.k8s.io/v1/VolumeAttachment:
- create: {spec: {source: {persistentVolumeName: A, inlineVolumeSpec: {}}}}
  rejected: [spec.source, spec.source.persistentVolumeName]
- create:
    spec:
      source:
        persistentVolumeName: null
        inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a, volumeHandle: a}, volumeMode: ''}
  rejected: [spec.source.inlineVolumeSpec.volumeMode]
- create: {spec: {source: {persistentVolumeName: null, inlineVolumeSpec: {accessModes: [ReadWriteOnce], azureDisk: {diskName: a, diskURI: a}}}}}
  rejected: [spec.source.inlineVolumeSpec.csi, spec.source.inlineVolumeSpec.azureDisk.diskURI]

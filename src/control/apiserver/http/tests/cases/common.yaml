# Cases for kinds of every API group. ../built_in_cases.rs describes the format.

v1/Pod:
- create: {spec: {volumes: [{name: a, storageos: {volumeName: a.b}}]}}
  rejected: ['spec.volumes[0].storageos.volumeName']
- create:
    spec:
      volumes:
      - name: a
        ephemeral:
          volumeClaimTemplate: {metadata: {labels: {a: b c}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}
  rejected: ['spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.labels']
- create: {spec: {schedulingGates: [{name: a}]}}
  stored: {/status/conditions/0/reason: SchedulingGated}
- create: {spec: {schedulingGates: [{name: a}], nodeSelector: {a: b}}}
  update: {spec: {schedulingGates: null, nodeSelector: {c: d}, affinity: {nodeAffinity: {}}}}
  stored: {/spec/nodeSelector: {a: b, c: d}}
- create: {spec: {schedulingGates: [{name: a}], nodeSelector: {a: b}}}
  update: {spec: {nodeSelector: {a: c}}}
  rejected: [spec.nodeSelector]
- create: {spec: {schedulingGates: [{name: a}]}}
  update: {spec: {affinity: {podAffinity: {}}}}
  rejected: [spec]
- update: {spec: {nodeSelector: {a: b}}}
  rejected: [spec]
- create:
    spec:
      schedulingGates: [{name: a}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]
  update:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}, {key: b, operator: Exists}]}]
- create:
    spec:
      schedulingGates: [{name: a}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]
  update:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: b, operator: Exists}]}]
  rejected: ['spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]']
- create:
    spec:
      schedulingGates: [{name: a}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{}]
  update:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: b, operator: Exists}]}]
  rejected: ['spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]']
- create:
    spec:
      schedulingGates: [{name: a}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{}]
  update:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{}, {matchExpressions: [{key: b, operator: Exists}]}]
  rejected: ['spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms']
- update: {spec: {priority: null, preemptionPolicy: null}}
  stored: {/spec/priority: 0, /metadata/generation: 1}
- create: {spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: a b, whenUnsatisfiable: ScheduleAnyway}]}}

apps/v1/Deployment:
- create: {spec: {template: {spec: {containers: [{name: a, image: ' '}]}}}}
- update: {spec: {template: {spec: null}}}
  rejected: [spec.template.spec.containers]

apps/v1/StatefulSet:
- create: {spec: {revisionHistoryLimit: -1}}
  warnings: 1
- create: {spec: {updateStrategy: {type: RollingUpdate}}}
  update: {spec: {updateStrategy: {type: OnDelete}}}
- create:
    spec:
      volumeClaimTemplates: [{metadata: {name: b}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100m}}}}]
  warnings: 1

batch/v1/Job:
- create: {spec: {selector: {matchExpressions: [{key: job-name, operator: Exists}]}}}
- update: {spec: {manualSelector: true}}
- create: {spec: {template: null}}
  rejected: [spec.template.spec.containers, spec.template.spec.restartPolicy]

v1/Node:
- create: {spec: {configSource: {}, externalID: a}, status: {config: {}}}
  stored: {/spec/configSource: null, /status/config: null}
  warnings: 1
- status: {status: {capacity: {cpu: '0.0001'}}}
  stored: {/status/allocatable/cpu: 1m}
- status: {status: {allocatable: {cpu: '-1'}}}
  rejected: [status.allocatable.cpu]

v1/PersistentVolume:
- present: [/status/lastPhaseTransitionTime]
- status: {status: {phase: Available, lastPhaseTransitionTime: null}}
  present: [/status/lastPhaseTransitionTime]

v1/PersistentVolumeClaim:
- status: {status: {allocatedResourceStatuses: {storage: a}}}
  rejected: [status.allocatedResourceStatuses]
- status: {status: {capacity: {storage: '-1'}, allocatedResourceStatuses: {cpu: NodeResizePending}}}
  rejected: ['status.capacity[storage]', status.allocatedResourceStatuses]

certificates.k8s.io/v1/CertificateSigningRequest:
- update: {spec: {signerName: a.test/b}}
  stored: {/spec/signerName: a.test/a, '/metadata/managedFields/0/fieldsV1/f:spec': null}
- status: {status: {conditions: [{type: Failed, status: 'True'}]}}
  present: [/status/conditions/0/lastUpdateTime, /status/conditions/0/lastTransitionTime]

v1/Service:
- update: {spec: null}
  rejected: [spec.ports]
- create: {spec: {trafficDistribution: PreferClose, loadBalancerIP: '2001:DB8::1'}}
  warnings: 2
- create: {spec: {externalName: a}}
  update: {}
  warnings: 1

v1/Endpoints:
- create: {subsets: [{addresses: [{ip: '2001:DB8::1'}]}]}
  warnings: 2

v1/ServiceAccount:
- create: {metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: 'true'}}}
  warnings: 1

v1/Event:
- create: {metadata: {name: 'system:node.1', finalizers: [a]}}

policy/v1/PodDisruptionBudget:
- create: {metadata: {name: My_Budget}}

apps/v1/DaemonSet:
- create: {spec: {selector: {matchLabels: {a b: c}}}}
  rejected: [spec.selector.matchLabels]
- create: {spec: {template: {spec: {overhead: {cpu: '-1'}}}}}
  rejected: ['spec.template.spec.overhead.limits[cpu]']
- present: ['/metadata/managedFields/0/fieldsV1/f:metadata/f:annotations']
  stored: {/metadata/annotations/deprecated.daemonset.template.generation: '1'}

v1/ReplicationController:
- create: {spec: {selector: {a b: c}}}
  rejected: [spec.template.metadata.labels]

autoscaling/v2/HorizontalPodAutoscaler:
- create:
    spec:
      metrics: [{type: ContainerResource, containerResource: {name: a, container: a, target: {type: Utilization, averageUtilization: 1}}}]
  rejected: ['spec.metrics[0].containerResource.name']
- status: {status: {observedGeneration: -1}}

events.k8s.io/v1/Event:
- create: {series: {}}
  rejected: [series.count, series.lastObservedTime]

discovery.k8s.io/v1/EndpointSlice:
- update: {ports: []}
  stored: {/metadata/generation: 1}

resource.k8s.io/v1/ResourceClaim:
- create: {spec: {devices: {requests: null}}}
  update: {spec: {devices: {requests: []}}}

storage.k8s.io/v1/CSINode:
- update: {spec: {drivers: [{name: a, nodeID: a, topologyKeys: []}]}}
- create: {spec: {drivers: null}}
  stored: {'/metadata/managedFields/0/fieldsV1/f:spec/f:drivers': null}

v1/Secret:
- create: {data: {a: [], b: [97]}}
  stored: {/data: {a: '', b: YQ==}}

rbac.authorization.k8s.io/v1/RoleBinding:
- create: {roleRef: null}
  rejected: [roleRef.kind, roleRef.name]

# Cases for workloads, their autoscalers and their budgets. ../built_in_cases.rs describes the format.

apps/v1/Deployment:
- status: {status: {replicas: 1, updatedReplicas: 2, availableReplicas: 1}}
  rejected: [status.updatedReplicas, status.availableReplicas]
- status: {status: {replicas: 2, updatedReplicas: 2, readyReplicas: 1, availableReplicas: 1}}
- create: {spec: {selector: {matchLabels: {a b: c}}, template: {spec: {restartPolicy: Never}}}}
  rejected: [spec.selector, spec.selector.matchLabels]
- create: {spec: {template: {spec: {nodeSelector: {beta.kubernetes.io/os: linux}}}}}
  update: {metadata: {annotations: {a: b}}}
  warnings: 1
- create: {spec: {template: {spec: {nodeSelector: {beta.kubernetes.io/os: linux}}}}}
  update: {metadata: {labels: {a: b}}}
  warnings: 0

apps/v1/ReplicaSet:
- status: {status: {fullyLabeledReplicas: 1, readyReplicas: 1}}
  rejected: [status.fullyLabeledReplicas, status.readyReplicas]

v1/ReplicationController:
- status: {status: {replicas: 1, availableReplicas: 1}}
  rejected: [status.availableReplicas]

apps/v1/DaemonSet:
- create: {spec: {template: {spec: {nodeSelector: {beta.kubernetes.io/os: linux}}}}}
  update: {spec: {minReadySeconds: 1}}
  warnings: 0
- status: {status: {collisionCount: -1}}
  rejected: [status.collisionCount]
- create: {spec: {updateStrategy: {type: OnDelete, rollingUpdate: {}}}}
  stored: {/spec/updateStrategy/rollingUpdate: {maxUnavailable: 0, maxSurge: 0}}
- create: {spec: {updateStrategy: {type: OnDelete, rollingUpdate: {maxSurge: 1}}}}
  update: {spec: {updateStrategy: {type: RollingUpdate}}}
  stored: {/spec/updateStrategy/rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}

apps/v1/StatefulSet:
- create: {metadata: {name: a.b}}
  rejected: [metadata.name]
- status: {status: {currentReplicas: 1}}
  rejected: [status.currentReplicas]
- create: {spec: {updateStrategy: {type: a, rollingUpdate: {partition: -1}}}}
  rejected: [spec.updateStrategy]
- create: {spec: {volumeClaimTemplates: [{spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}]}}
  rejected: ['spec.template.spec.volumes[0].name', 'spec.template.spec.volumes[0].persistentVolumeClaim.claimName']
- create: {spec: {volumeClaimTemplates: [{metadata: {name: b}, spec: *claim, status: {phase: Bound}}]}}
  stored: {/spec/volumeClaimTemplates/0/status/phase: Bound}
- update: {spec: {volumeClaimTemplates: [{metadata: {name: b}}]}}
  rejected: [spec]
- create: {spec: {revisionHistoryLimit: -1}}
  update: {metadata: {labels: {a: b}}}
  warnings: 1

batch/v1/Job:
- create: {spec: {template: {metadata: {labels: {a: b}}}}}
  present: [/metadata/labels/a, /metadata/labels/job-name]
- create: {metadata: {labels: {a: b}}, spec: {template: {metadata: {labels: {a: b}}}}}
  stored: {/metadata/labels: {a: b}}
- create: {spec: {managedBy: a/}}
  rejected: [spec.managedBy]
- create: {spec: {template: {metadata: {labels: {job-name: a}}}}}
  rejected: ['spec.template.metadata.labels[job-name]']
- create: {spec: {manualSelector: true}}
  rejected: [spec.selector, spec.template.metadata.labels]
- create: {spec: {completionMode: a, backoffLimitPerIndex: 1}}
  rejected: [spec.completionMode]
- create: {spec: {completionMode: Indexed, completions: 100001, parallelism: 10001, backoffLimitPerIndex: 1}}
  rejected: [spec.maxFailedIndexes, spec.parallelism]
- create: {spec: {completionMode: Indexed, completions: 100001, parallelism: 10001}}
  warnings: 1
- create: {spec: {completionMode: Indexed, completions: 2, successPolicy: {rules: [{succeededCount: 0}]}}}
- create: {spec: {completionMode: Indexed, completions: 2, successPolicy: {rules: [{succeededIndexes: 1-1}]}}}
  rejected: ['spec.successPolicy.rules[0].succeededIndexes']
- update: {spec: {template: {spec: {affinity: {nodeAffinity: {}}}}}}
- update: {spec: {template: {spec: {affinity: {podAffinity: {}}}}}}
  rejected: [spec.template.spec]
- status: {status: {active: -1}}
  rejected: [status.active]
- create: {spec: {completions: 0}}
  status:
    status:
      completionTime: '2100-01-01T00:00:00Z'
      conditions: [{type: SuccessCriteriaMet, status: 'True'}, {type: Complete, status: 'True'}]

batch/v1/CronJob:
- create: {metadata: {name: a.b}}
  update: {spec: {suspend: true}}
  warnings: 0
- create: {spec: {jobTemplate: {spec: {template: {metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: runtime/default}}}}}}}
  warnings: 1
- create: {spec: {jobTemplate: {spec: {managedBy: A/b}}}}
  rejected: [spec.jobTemplate.spec.managedBy]
- create: {spec: {jobTemplate: {spec: {podFailurePolicy: {rules: [{action: Count, onPodConditions: [{type: a, status: ''}]}]}}}}}
  stored: {/spec/jobTemplate/spec/podFailurePolicy/rules/0/onPodConditions/0/status: 'True'}

policy/v1/PodDisruptionBudget:
- status: {status: {conditions: [{type: a b, status: 'True', reason: a b, lastTransitionTime: '2100-01-01T00:00:00Z'}]}}
  rejected: ['status.conditions[0].type', 'status.conditions[0].reason']

autoscaling/v2/HorizontalPodAutoscaler:
- create: {spec: {minReplicas: 0}}
  rejected: [spec.minReplicas, spec.metrics]
- create: {metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[]'}}}
  stored: {/metadata/annotations: null}

autoscaling/v1/HorizontalPodAutoscaler:
- status: {status: {currentCPUUtilizationPercentage: 7}}
  stored:
    /metadata/annotations/autoscaling.alpha.kubernetes.io~1current-metrics: >-
      [{"type":"Resource","resource":{"name":"cpu","currentAverageUtilization":7,"currentAverageValue":"0"}}]
- create: {metadata: {annotations: {autoscaling.alpha.kubernetes.io/conditions: '[{"type":"A","status":"True"}]'}}}
  stored: {/metadata/annotations: null}
- status: {metadata: {annotations: {autoscaling.alpha.kubernetes.io/behavior: '{"ScaleUp":{}}'}}}
  stored: {/metadata/annotations: null}
- create:
    metadata:
      annotations:
        autoscaling.alpha.kubernetes.io/metrics: >-
          [{"object":{"averageValue":"1","metricName":"m","target":{"name":"a","kind":"A"}},"type":"Object"}]
  stored:
    /metadata/annotations/autoscaling.alpha.kubernetes.io~1metrics: >-
      [{"type":"Object","object":{"target":{"kind":"A","name":"a"},"metricName":"m","targetValue":"0","averageValue":"1"}}]

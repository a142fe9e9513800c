# Cases for pods and pod templates. ../built_in_cases.rs describes the format.

v1/Pod:
# Defaults and dropped fields.
- create: {spec: {containers: [{name: a, image: A}]}}
  stored: {/spec/containers/0/imagePullPolicy: IfNotPresent}
- create: {spec: {volumes: [{name: a, image: {reference: a}}, {name: b, image: {reference: 'a:1'}}]}}
  stored: {/spec/volumes/0/image/pullPolicy: Always, /spec/volumes/1/image/pullPolicy: IfNotPresent}
- create: {spec: {containers: [{name: a, image: a, env: [{name: A, valueFrom: {fileKeyRef: {volumeName: a, path: a, key: A}}}]}]}}
  stored: {/spec/containers/0/env/0/valueFrom/fileKeyRef/optional: false}
- create: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: '0.0001'}}}]}}
  stored: {/spec/containers/0/resources: {limits: {cpu: 1m}, requests: {cpu: 1m}}}
- create:
    spec:
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1}]}}
      securityContext: {sysctls: [{name: a}]}
      containers: [{name: a, image: a, lifecycle: {preStop: {sleep: {}}, postStart: {httpGet: {port: 1, httpHeaders: [{name: a}]}}}}]
  stored:
    /spec/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution/0/preference: {}
    /spec/securityContext/sysctls/0/value: ''
    /spec/containers/0/lifecycle/preStop/sleep/seconds: 0
    /spec/containers/0/lifecycle/postStart/httpGet/httpHeaders/0/value: ''
- create:
    spec:
      schedulingGroup: {podGroupName: a}
      containers: [{name: a, image: a, lifecycle: {stopSignal: SIGINT}}]
  stored: {/spec/schedulingGroup: null, /spec/containers/0/lifecycle: null}
  warnings: 0
- create: {metadata: {annotations: {pod.beta.kubernetes.io/init-containers: a, a: b}}}
  stored: {/metadata/annotations: {a: b}}
- create:
    spec:
      resources: {requests: {cpu: '1'}}
      containers: [{name: a, image: a, resources: {limits: {cpu: '1', hugepages-2Mi: 4Mi}}}]
  stored: {/spec/resources: {limits: {hugepages-2Mi: 4Mi}, requests: {cpu: '1', hugepages-2Mi: 4Mi}}}
- create: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: '1', memory: 1Gi}, requests: {cpu: '0'}}}]}}
  stored: {/status/qosClass: Burstable}
- create: {spec: {resources: {}, containers: [{name: a, image: a, resources: {limits: {cpu: '1'}}}]}}
  stored: {/status/qosClass: BestEffort}
- create: {spec: null}
  rejected: [spec.containers]

# An empty string is a value of a field that is a pointer in Go.
- create:
    spec:
      hostnameOverride: ''
      securityContext: {fsGroupChangePolicy: '', supplementalGroupsPolicy: '', seLinuxChangePolicy: MountOption}
      containers:
      - name: a
        image: a
        restartPolicy: ''
        securityContext: {procMount: ''}
        volumeMounts: [{name: a, mountPath: /a, recursiveReadOnly: ''}]
  rejected:
  - spec.hostnameOverride
  - spec.securityContext.fsGroupChangePolicy
  - spec.securityContext.supplementalGroupsPolicy
  - spec.securityContext.seLinuxChangePolicy
  - spec.containers[0].restartPolicy
  - spec.containers[0].securityContext.procMount
  - spec.containers[0].volumeMounts.recursiveReadOnly

# Annotations.
- create:
    metadata:
      annotations:
        controller.kubernetes.io/pod-deletion-cost: '+1'
        seccomp.security.alpha.kubernetes.io/pod: a
        scheduler.alpha.kubernetes.io/tolerations: '[{"key": "a b"}]'
        kubernetes.io/config.mirror: a
  rejected:
  - metadata.annotations[controller.kubernetes.io/pod-deletion-cost]
  - metadata.annotations.seccomp.security.alpha.kubernetes.io/pod
  - metadata.annotations.scheduler.alpha.kubernetes.io/tolerations[0].key
  - metadata.annotations[kubernetes.io/config.mirror]
- create:
    metadata:
      annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined, container.apparmor.security.beta.kubernetes.io/a: localhost/a}
    spec:
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      containers: [{name: a, image: a, securityContext: {appArmorProfile: {type: Localhost, localhostProfile: b}}}]
  rejected: [spec.securityContext.seccompProfile.type, 'spec.containers[0].securityContext.appArmorProfile.localhostProfile']
- create: {spec: {securityContext: {seccompProfile: {type: RuntimeDefault}}}}
  update: {metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined}}}

# Volumes.
- create:
    spec:
      volumes: [{name: a, secret: {}}, {name: a, emptyDir: {}, configMap: {}}]
      containers: [{name: a, image: a, volumeMounts: [{name: a, mountPath: /a}]}]
  rejected: ['spec.volumes[0].secret.secretName', 'spec.volumes[1].configMap', 'spec.containers[0].volumeMounts[0].name']
- create: {spec: {volumes: [{name: a, image: {}}]}}
  rejected: ['spec.volumes[0].image.reference']
- create:
    metadata: {name: own-claim}
    spec:
      volumes:
      - name: a
        ephemeral: {volumeClaimTemplate: {metadata: {finalizers: [a.test/a]}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}}
      - {name: b, persistentVolumeClaim: {claimName: own-claim-a}}
  rejected: ['spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.finalizers', 'spec.volumes[1].persistentVolumeClaim.claimName']
- create:
    spec:
      volumes:
      - name: a
        projected:
          sources:
          - {secret: {name: a, items: [{key: a, path: a}, {key: b, path: a}]}}
          - {serviceAccountToken: {path: /a, expirationSeconds: 4294967297}}
  rejected:
  - spec.volumes[0].projected
  - spec.volumes[0].projected.path
  - spec.volumes[0].projected.sources[1].serviceAccountToken.expirationSeconds
- create:
    spec:
      volumes: [{name: a, persistentVolumeClaim: {claimName: a}}]
      containers: [{name: a, image: a, volumeMounts: [{name: a, mountPath: /a}], volumeDevices: [{name: a, devicePath: /a}]}]
  rejected:
  - spec.containers[0].volumeMounts[0].name
  - spec.containers[0].volumeMounts[0].mountPath
  - spec.containers[0].volumeDevices[0].name
  - spec.containers[0].volumeDevices[0].devicePath

# Containers.
- create:
    spec:
      containers:
      - name: a
        image: a
        env:
        - {name: A, valueFrom: {fieldRef: {apiVersion: v2, fieldPath: metadata.name}}}
        - {name: B, valueFrom: {fieldRef: {fieldPath: "metadata.labels['a b']"}}}
        - {name: C, valueFrom: {fieldRef: {fieldPath: spec.host}}}
        envFrom: [{secretRef: {name: a-}}, {secretRef: {}, configMapRef: {name: a}}]
  rejected:
  - spec.containers[0].env[0].valueFrom.fieldRef.fieldPath
  - spec.containers[0].env[1].valueFrom.fieldRef
  - spec.containers[0].envFrom
  - spec.containers[0].envFrom[1].secretRef.name
- create: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: '1', hugepages-2Mi: 1Mi, requests.a.test/b: '1'}}}]}}
  rejected:
  - spec.containers[0].resources.limits[hugepages-2Mi]
  - spec.containers[0].resources.requests[hugepages-2Mi]
  - spec.containers[0].resources.limits[requests.a.test/b]
  - spec.containers[0].resources.requests[requests.a.test/b]
- create:
    spec:
      initContainers: [{name: b, image: a, livenessProbe: {}, resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]}]
  rejected: ['spec.initContainers[0].livenessProbe', 'spec.initContainers[0].resizePolicy[0].restartPolicy']
- create: {spec: {hostNetwork: true, initContainers: [{name: b, image: a, ports: [{containerPort: 1, hostPort: 2}]}]}}
- create: {spec: {ephemeralContainers: [{name: a, image: a}]}}
  rejected: [spec.ephemeralContainers, 'spec.ephemeralContainers[0].name']

# Operating systems.
- create: {spec: {os: {name: linux}, securityContext: {windowsOptions: {runAsUserName: a@b, hostProcess: true}}}}
  rejected: [spec.securityContext.windowsOptions, spec.securityContext.windowsOptions.runAsUserName, spec.hostNetwork]
- create: {spec: {os: {name: windows}, hostPID: true, resources: {}, containers: [{name: a, image: a, securityContext: {runAsUser: 1}}]}}
  rejected: [spec.hostPID, spec.resources, 'spec.containers[0].securityContext.runAsUser']

# Host names.
- create: {spec: {dnsConfig: {nameservers: ['::ffff:192.0.2.1'], searches: [A, _a.b_c., a_]}}}
  rejected: ['spec.dnsConfig.nameservers[0]', 'spec.dnsConfig.searches[0]', 'spec.dnsConfig.searches[2]']

# Scheduling.
- create:
    metadata: {labels: {a: b, c: d}}
    spec:
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {}, matchLabelKeys: [a, z]}]
      affinity:
        podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {}, mismatchLabelKeys: [c]}]}
  stored:
    /spec/topologySpreadConstraints/0/labelSelector: {matchExpressions: [{key: a, operator: In, values: [b]}]}
    /spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/0/labelSelector:
      matchExpressions: [{key: c, operator: NotIn, values: [d]}]
- create:
    metadata: {labels: {a: b}}
    spec:
      topologySpreadConstraints:
      - {topologyKey: a, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [a], nodeTaintsPolicy: ''}
      - {maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, matchLabelKeys: [a]}
  rejected:
  - spec.topologySpreadConstraints[0].maxSkew
  - spec.topologySpreadConstraints[0].matchLabelKeys
  - spec.topologySpreadConstraints[0].nodeTaintsPolicy
  - spec.topologySpreadConstraints[0].{topologyKey, whenUnsatisfiable}
  - spec.topologySpreadConstraints[1][0]
- create:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions: [{key: a, operator: In, values: [a b]}]
              matchFields: [{key: metadata.name, operator: In, values: [A]}]
  rejected:
  - spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].values[0]
  - spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0].values[0]

# Admission.
- create: {spec: {preemptionPolicy: Never}}
  code: 403
- create: {spec: {overhead: {cpu: '1'}}}
  code: 403
- create: {spec: {overhead: {cpu: '-1'}}}
  rejected: ['spec.overhead.limits[cpu]']

# Updates.
- update: {spec: {activeDeadlineSeconds: -1, hostname: a}}
  rejected: [spec.activeDeadlineSeconds]
- create: {spec: {schedulingGates: [{name: a}]}}
  update: {spec: {nodeName: a}}
  rejected: [spec]
- create: {spec: {schedulingGates: [{name: a}]}}
  update: {spec: {affinity: {}}}
  rejected: [spec]
- create: {spec: {imagePullSecrets: [{name: ''}]}}
  update: {spec: {activeDeadlineSeconds: 1}}
  warnings: 0

# Status.
- status: {status: {podIP: '2001:DB8::1'}}
  stored: {/status/podIPs: [{ip: '2001:DB8::1'}]}
  warnings: 1
- status: {status: {hostIPs: [{ip: 192.0.2.1}, {ip: 192.0.2.2}], conditions: [{type: a b, observedGeneration: -1}]}}
  rejected: ['status.hostIPs[0].ip', status.hostIPs, 'status.conditions[0].Type', 'status.conditions[0].observedGeneration']
- create: {spec: {nodeName: a}}
  status: {status: {nominatedNodeName: b}}
  rejected: [status.nominatedNodeName]
- status: {status: {resourceClaimStatuses: [{name: a, resourceClaimName: A}], extendedResourceClaimStatus: {resourceClaimName: a}}}
  rejected:
  - status.resourceClaimStatuses[0].name
  - status.resourceClaimStatuses[0].resourceClaimName
  - status.extendedResourceClaimStatus.requestMappings
- status:
    status:
      containerStatuses: [{name: a, user: {linux: {uid: -1}}, allocatedResourcesStatus: [{name: a, resources: [{resourceID: a}]}]}]
  rejected:
  - status.containerStatuses[0].user.linux.uid
  - status.containerStatuses[0].allocatedResourcesStatus[0].name
  - status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].health
- status:
    status:
      nodeAllocatableResourceClaimStatuses: [{resourceClaimName: a}]
      containerStatuses: [{name: a, volumeMounts: [{name: a, mountPath: /a, volumeStatus: {image: {imageRef: a}}}]}]
  stored: {/status/nodeAllocatableResourceClaimStatuses: null, /status/containerStatuses/0/volumeMounts/0/volumeStatus: null}

v1/PodTemplate:
- create: {template: {spec: {runtimeClassName: '', preemptionPolicy: ''}}}
  rejected: [template.spec.runtimeClassName, template.spec.preemptionPolicy]
- create: {template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/b: unconfined}}}}
  rejected: ['template.annotations[container.apparmor.security.beta.kubernetes.io/b]']
- create: {template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined}}}}
  warnings: 1
- create:
    template:
      spec:
        overhead: {memory: 1m}
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: a, operator: In, values: [a b]}]}}]
        volumes:
        - {name: a, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1m}}}}}}
  stored: {/template/spec/volumes/0/ephemeral/volumeClaimTemplate/metadata: {}}
  warnings: 3
- create: {template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined}}, spec: null}}
  rejected: ['template.annotations[container.apparmor.security.beta.kubernetes.io/a]', template.spec.containers]
- create: {template: {spec: {initContainers: [{name: b, image: a, restartPolicyRules: [{}]}]}}}
  rejected: ['template.spec.initContainers[0].restartPolicy']

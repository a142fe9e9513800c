# The kinds of resource.k8s.io. ../built_in_cases.rs describes the format.

resource.k8s.io/v1/ResourceClaim:
- update: {spec: {devices: {requests: [{name: A}]}}}
  rejected: [spec]
- status: {status: {allocation: {devices: {results: [{request: a, driver: a, pool: a, device: a, tolerations: [{key: a}]}]}}}}
  stored: {/status/allocation/devices/results/0/tolerations/0/operator: Equal}
- create: {spec: {devices: {constraints: [{matchAttribute: a/b/c}]}}}
- create: {spec: {devices: {requests: [{name: A, exactly: {deviceClassName: a, adminAccess: true}}]}}}
  rejected: ['spec.devices.requests[0].adminAccess', 'spec.devices.requests[0].name']
- create: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a, selectors: [{cel: {expression: device.drivers == 'a'}}]}}]}}}
  rejected: ['spec.devices.requests[0].exactly.selectors[0].cel.expression']
- status: {status: {allocation: {devices: {results: [{request: a, driver: a, pool: a, device: A, adminAccess: true}]}}}}
  rejected: ['status.allocation.devices.results[0].adminAccess', 'status.allocation.devices.results[0].device']
- status: {status: {devices: [{driver: a, pool: a, device: a, conditions: [{type: A, status: 'True', reason: A}]}]}}
  rejected: ['status.devices[0]', 'status.devices[0].conditions[0].lastTransitionTime']

resource.k8s.io/v1/ResourceClaimTemplate:
- create: {spec: {metadata: {name: a, uid: a, finalizers: [a.test/a], labels: {a: a}}}}
  rejected: [spec.metadata.name, spec.metadata.uID, spec.metadata.finalizers]
- create: {spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a, adminAccess: true}}]}}}}
  rejected: ['spec.devices.requests[0].adminAccess']

resource.k8s.io/v1/ResourceSlice:
- create: {spec: {devices: [{name: a, attributes: {a: {ints: [1]}}}]}}
  rejected: ['spec.devices[0].attributes[a]']
- create: {spec: {devices: [{name: a}]}}
  update: {spec: {devices: [{name: a, nodeAllocatableResourceMappings: {cpu: {}}}]}}
  stored: {/spec/devices: [{name: a}], /metadata/generation: 2}
- update: {spec: {devices: [{name: a, taints: [{key: a, effect: NoSchedule}]}]}}
  present: [/spec/devices/0/taints/0/timeAdded]
- create:
    spec:
      devices: [{name: a, allowMultipleAllocations: true, capacity: {a: {value: 1, requestPolicy: {default: 1, validRange: {}}}}}]
  rejected: ['spec.devices[0].capacity[a].requestPolicy.validRange.min']
- create: {spec: {devices: [{name: a, attributes: {aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa: {}}}]}}
  rejected:
  - spec.devices[0].attributes
  - spec.devices[0].attributes[aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa...aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa]
- create: {spec: {driver: A.test}}
  update: {metadata: {labels: {a: a}}}
  warnings: 1

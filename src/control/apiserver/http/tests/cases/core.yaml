# Cases for Nodes, Secrets, Events and other kinds of the core group. ../built_in_cases.rs describes the format.

v1/Node:
- create: {spec: {taints: [{key: a}]}}
  rejected: ['metadata.taints[0].effect']
- create: {spec: {podCIDR: 192.0.2.0/24, podCIDRs: [198.51.100.0/24]}}
  stored: {/spec/podCIDRs: [192.0.2.0/24]}
- create: {spec: {podCIDRs: [192.0.2.1/24, 198.51.100.0/24]}}
  rejected: [spec.podCIDRs, 'spec.podCIDRs[0]']
- create: {spec: {podCIDR: 192.0.2.0/24}}
  update: {spec: {podCIDR: null, podCIDRs: null}}
  rejected: [spec.podCIDRs]
- create: {spec: {podCIDR: '2001:DB8::/64'}}
  warnings: 1
- create: {status: {nodeInfo: {swap: {capacity: 0}}}}
  rejected: [metadata.nodeSwapStatus.capacity]
- status: {status: {declaredFeatures: [B, A, c]}}
  rejected: ['status.declaredFeatures[1]', 'status.declaredFeatures[2]']
- status: {status: {addresses: [{type: Hostname, address: a}, {type: Hostname, address: a}]}}
  rejected: ['status.addresses[1]']

v1/Secret:
- create: {type: kubernetes.io/ssh-auth, data: {ssh-privatekey: ''}}
  rejected: ['data[ssh-privatekey]']
- create: {type: kubernetes.io/dockercfg, stringData: {.dockercfg: 'null'}}

v1/ServiceAccount:
- create: {metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: 'true'}}}
  update: {metadata: {labels: {a: b}}}
  warnings: 0

v1/LimitRange:
- create: {spec: {limits: []}}
  stored: {/spec/limits: null}

events.k8s.io/v1/Event:
- create: {eventTime: null, action: null, deprecatedCount: 1}
  rejected: [eventTime, count]
- update: {note: a, deprecatedCount: 1, regarding: {name: a}}
  rejected: [message, count, involvedObject]

# Cases for Services and the other networking kinds. ../built_in_cases.rs describes the format.

v1/Service:
- create: {spec: {clusterIPs: [10.96.0.77]}}
  rejected: [spec.clusterIPs]
- create: {spec: {ipFamilies: [IPv6], ipFamilyPolicy: RequireDualStack, sessionAffinity: a}}
  rejected: [spec.ipFamilyPolicy, 'spec.ipFamilies[0]']
- update: {spec: {clusterIP: 192.0.2.1}}
  rejected: ['spec.clusterIPs[0]']
- create: {spec: {clusterIP: None, ipFamilyPolicy: RequireDualStack}}
  update: {spec: {selector: {a: b}}}
  rejected: [spec.ipFamilyPolicy, 'spec.ipFamilies[1]']
- create: {spec: {externalIPs: [192.0.2.1]}}
  warnings: 1
- create: {spec: {externalIPs: ['::ffff:192.0.2.1']}}
  rejected: ['spec.externalIPs[0]']
- create: {spec: {type: ExternalName, externalName: a, externalIPs: [a]}}
  rejected: ['spec.externalIPs[0]']
- create: {spec: {type: ExternalName, externalName: a, internalTrafficPolicy: Local}}
  stored: {/spec/internalTrafficPolicy: null}
- create: {spec: {loadBalancerIP: 192.0.2.01}}
  warnings: 1
- create: {spec: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.1/24, 192.0.02.0/24]}}
  rejected: ['spec.LoadBalancerSourceRanges[0]', 'spec.LoadBalancerSourceRanges[1]']
- create: {metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 192.0.2.0/24}}}
  rejected: ['metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]']
- create: {metadata: {annotations: {service.kubernetes.io/topology-aware-hints: Auto}}}
  warnings: 1
- create: {metadata: {annotations: {service.kubernetes.io/topology-aware-hints: Auto, service.kubernetes.io/topology-mode: a}}}
  rejected: ['metadata.annotations[service.kubernetes.io/topology-mode]']
- create: {spec: {type: NodePort, ports: [{name: a, port: 53}, {name: b, port: 53, protocol: UDP, nodePort: 30053}]}}
  stored: {/spec/ports/0/nodePort: 30053}
- create: {spec: {type: LoadBalancer, ports: [{name: a, port: 80, nodePort: 30054}]}}
  update: {spec: {allocateLoadBalancerNodePorts: false}}
  stored: {/spec/ports/0/nodePort: 30054}
- create: {spec: {type: LoadBalancer}}
  update: {spec: {type: ClusterIP, loadBalancerClass: a}}
  rejected: [spec.loadBalancerClass]
- create: {spec: {type: LoadBalancer}}
  status: {status: {loadBalancer: {ingress: [{ip: '2001:DB8::1'}]}}}
  warnings: 1
- create: {spec: {type: LoadBalancer}}
  status: {status: {loadBalancer: {ingress: [{hostname: 192.0.2.01}]}}}
  rejected: ['status.loadBalancer.ingress[0].hostname']

v1/Endpoints:
- create: {subsets: [{addresses: [{ip: '::ffff:192.0.2.1', nodeName: ''}], ports: [{port: 80, appProtocol: ''}]}]}
  rejected: ['subsets[0].addresses[0].ip', 'subsets[0].addresses[0].nodeName', 'subsets[0].ports[0].appProtocol']

discovery.k8s.io/v1/EndpointSlice:
- create: {ports: [{port: 0}, {name: a, port: 65536}]}
- create: {endpoints: [{addresses: ['2001:db8::1']}]}
  rejected: ['endpoints[0].addresses']
- create: {addressType: IPv6, endpoints: [{addresses: ['2001:DB8::1']}]}
  rejected: ['endpoints[0].addresses[0]']
- create: {addressType: FQDN, endpoints: [{addresses: [a.test., a]}]}
  rejected: ['endpoints[0].addresses[1]']
- create: {addressType: FQDN, endpoints: [{addresses: [a.test]}]}
  update: {ports: [{port: 80}]}
  warnings: 0
- update: {endpoints: [{addresses: [192.0.2.1], deprecatedTopology: {a: b}}]}
  stored: {/metadata/generation: 2, /endpoints/0/deprecatedTopology: null}

networking.k8s.io/v1/Ingress:
- create: {spec: {ingressClassName: a}}
  update: {metadata: {annotations: {kubernetes.io/ingress.class: b}}}
- update: {metadata: {annotations: {kubernetes.io/ingress.class: b}}}
  warnings: 0
- create: {spec: {rules: [{host: 192.0.2.01}]}}
  rejected: ['spec.rules[0].host']
- status: {status: {loadBalancer: {ingress: [{ip: '2001:DB8::1'}]}}}
  warnings: 1

networking.k8s.io/v1/NetworkPolicy:
- create: {spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.02.0/24}}]}]}}
  rejected: ['spec.ingress[0].from[0].ipBlock.cidr']
- create: {spec: {ingress: [{from: [{ipBlock: {cidr: '2001:DB8::/64'}}]}]}}
  update: {metadata: {labels: {a: b}}}
  warnings: 1

networking.k8s.io/v1/IPAddress:
- create: {metadata: {name: '2001:DB8::1'}}
  rejected: [metadata.name]

networking.k8s.io/v1/ServiceCIDR:
- status: {status: {conditions: [{type: a b, status: a, reason: '', message: '', lastTransitionTime: '2100-01-01T00:00:00Z'}]}}

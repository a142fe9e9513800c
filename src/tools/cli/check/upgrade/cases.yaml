# Each case is a cluster of 0.2.0 with these objects, and the beginnings of the lines that the report has about them.
parts:
- &container { name: c, image: i }
- &labels { labels: { app: a } }
- &selector { matchLabels: { app: a } }
- &valid { containers: [*container] }
- &invalid { containers: [{ <<: *container, securityContext: { procMount: "" } }] }
- &invalid-job { template: { spec: { <<: *invalid, restartPolicy: Never } } }
- &invalid-set { selector: *selector, template: { metadata: *labels, spec: *invalid } }
- &valid-set { selector: *selector, template: { metadata: *labels, spec: *valid } }
- &of-deployment [{ apiVersion: apps/v1, kind: Deployment, name: web, uid: d, controller: true }]
- &of-replica-set [{ apiVersion: apps/v1, kind: ReplicaSet, name: web-1, uid: r, controller: true }]
- &of-stateful-set [{ apiVersion: apps/v1, kind: StatefulSet, name: db, uid: s, controller: true }]
- &previous { containerRuntimeVersion: "raftsman://0.2.0+44023c0e" }
- &node
  kind: Node
  metadata: { name: n1, labels: { topology.kubernetes.io/zone: z1 } }
  status:
    nodeInfo: *previous
    conditions:
    - { type: NetworkUnavailable, lastHeartbeatTime: "2026-06-01T00:00:00Z" }
    - { type: PeersUnreachable, lastTransitionTime: "2026-06-01T00:00:02Z" }
- &system
  kind: Namespace
  metadata:
    name: kube-system
    creationTimestamp: "2026-01-01T00:00:00Z"
    annotations: { raftsman.io/request-metric-labels: kubernetes }
- &old-pod
  kind: Pod
  metadata: { namespace: a, name: old }
  spec: { <<: *valid, nodeName: n1 }
  status:
    startTime: "2026-02-01T00:00:00Z"
    containerStatuses: [{ state: { running: { startedAt: "2026-02-01T00:00:01Z" } } }]

cases:
- name: every kind with an invalid template is named
  objects:
  - { kind: Deployment, metadata: { namespace: a, name: x, uid: "1" }, spec: *invalid-set }
  - { kind: ReplicaSet, metadata: { namespace: a, name: x, uid: "2" }, spec: { <<: *invalid-set, replicas: 0 } }
  - { kind: StatefulSet, metadata: { namespace: a, name: x, uid: "3" }, spec: *invalid-set }
  - { kind: DaemonSet, metadata: { namespace: a, name: x, uid: "4" }, spec: *invalid-set }
  - { kind: ReplicationController, metadata: { namespace: a, name: x, uid: "5" }, spec: { <<: *invalid-set, selector: { app: a } } }
  - { kind: Job, metadata: { namespace: a, name: x, uid: "6" }, spec: *invalid-job }
  - { kind: CronJob, metadata: { namespace: a, name: x, uid: "7" }, spec: { jobTemplate: { spec: *invalid-job } } }
  - { kind: Pod, metadata: { namespace: a, name: static, annotations: { kubernetes.io/config.mirror: m } }, spec: { <<: *invalid, nodeName: n1 } }
  report:
  - "FINDING  Deployment a/x: its next pod is rejected: spec.containers[0].securityContext.procMount: "
  - "FINDING  ReplicaSet a/x: its next pod is rejected"
  - "FINDING  StatefulSet a/x: its next pod is rejected"
  - "FINDING  DaemonSet a/x: its next pod is rejected"
  - "FINDING  ReplicationController a/x: its next pod is rejected"
  - "FINDING  Job a/x: its next pod is rejected"
  - "FINDING  CronJob a/x: its next pod is rejected"
  - "FINDING  Pod a/static: its next pod is rejected"

- name: only the object to correct is named, also after the upgrade
  upgraded: true
  objects:
  - { kind: Deployment, metadata: { namespace: a, name: web, uid: d }, spec: *invalid-set }
  - { kind: ReplicaSet, metadata: { namespace: a, name: web-1, uid: r, ownerReferences: *of-deployment }, spec: *invalid-set }
  - { kind: Pod, metadata: { namespace: a, name: p, ownerReferences: *of-replica-set }, spec: *invalid }
  report: ["FINDING  Deployment a/web"]

- name: nothing starts from an old revision, a finished Job or a bare pod
  objects:
  - { kind: Deployment, metadata: { namespace: a, name: web, uid: d }, spec: *valid-set }
  - { kind: ReplicaSet, metadata: { namespace: a, name: web-1, uid: r, ownerReferences: *of-deployment }, spec: { <<: *invalid-set, replicas: 0 } }
  - { kind: Job, metadata: { namespace: a, name: done, uid: j }, spec: *invalid-job, status: { conditions: [{ type: Complete, status: "True" }] } }
  - { kind: Pod, metadata: { namespace: a, name: bare }, spec: *invalid }
  report: []

- name: an unfinished rollout still creates pods from the previous template
  objects:
  - { kind: Deployment, metadata: { namespace: a, name: web, uid: d }, spec: *valid-set }
  - { kind: ReplicaSet, metadata: { namespace: a, name: web-1, uid: r, ownerReferences: *of-deployment }, spec: { <<: *invalid-set, replicas: 1 } }
  - { kind: StatefulSet, metadata: { namespace: a, name: db, uid: s }, spec: { <<: *valid-set, updateStrategy: { rollingUpdate: { partition: 1 } } } }
  - { kind: Pod, metadata: { namespace: a, name: db-0, ownerReferences: *of-stateful-set }, spec: *invalid }
  report: ["FINDING  ReplicaSet a/web-1", "FINDING  Pod a/db-0"]

- name: an operator's pods cannot be judged
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p, ownerReferences: [{ apiVersion: example.com/v1, kind: Database, name: db, uid: o, controller: true }] }
    spec: *invalid
  report:
  - "unknown  Database a/db: what its operator"
  - "unknown  Database a/db: its pods wait for a lost node"
  - "unknown  Pod a/p: its next pod is rejected"

- name: preemption policy
  objects:
  - { kind: PriorityClass, metadata: { name: polite }, preemptionPolicy: Never }
  - { kind: DaemonSet, metadata: { namespace: a, name: bad, uid: "1" }, spec: { template: { spec: { <<: *valid, preemptionPolicy: Never } } } }
  - { kind: DaemonSet, metadata: { namespace: a, name: ok, uid: "2" }, spec: { template: { spec: { <<: *valid, preemptionPolicy: Never, priorityClassName: polite } } } }
  report: ["FINDING  DaemonSet a/bad: its next pod is rejected: preemptionPolicy"]

- name: selectors on the zone
  objects:
  - *node
  - kind: ReplicationController
    metadata: { namespace: a, name: other, uid: "1" }
    spec: { selector: &z2 { topology.kubernetes.io/zone: z2 }, template: { metadata: { labels: *z2 }, spec: *valid } }
  - kind: DaemonSet
    metadata: { namespace: a, name: pinned, uid: "2" }
    spec: { selector: { matchLabels: *z2 }, template: { metadata: { labels: *z2 }, spec: { <<: *valid, nodeSelector: *z2 } } }
  - kind: DaemonSet
    metadata: { namespace: a, name: listed, uid: "3" }
    spec:
      selector: { matchExpressions: [{ key: topology.kubernetes.io/zone, operator: In, values: [z1, z2] }] }
      template: { metadata: { labels: *z2 }, spec: *valid }
  report: ["FINDING  ReplicationController a/other: selects its pods by", "unknown  DaemonSet a/listed"]

- name: an image's user and directories cannot be judged
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec:
      securityContext: { runAsNonRoot: true }
      initContainers: [{ name: named, image: i }]
      containers:
      - { name: numbered, securityContext: { runAsUser: 1 }, workingDir: /work }
      - { name: gateway, image: "raftsman.local/raftsman:node" }
      - { name: exempt, securityContext: { runAsNonRoot: false }, workingDir: /data/, volumeMounts: [{ mountPath: /data }] }
  report:
  - "unknown  Pod a/p: container named has runAsNonRoot"
  - "unknown  Pod a/p: container numbered cannot write to its workingDir"

- name: a workingDir in an emptyDir cannot exist yet
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec:
      volumes: [{ name: v, emptyDir: {} }]
      containers:
      - { name: c, securityContext: { runAsUser: 1 }, workingDir: /v/a, volumeMounts: &scratch [{ name: v, mountPath: /v }] }
      - { name: root, securityContext: { runAsUser: 0 }, workingDir: /v/b, volumeMounts: *scratch }
  report: ["FINDING  Pod a/p: container c cannot write to its workingDir /v/a"]

- name: variables in subPathExpr
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p, labels: { app: a } }
    spec:
      nodeName: n1
      containers:
      - name: c
        volumeMounts: [{ subPathExpr: "$(SET)/$(NAME)/$(APP)/$$(ESCAPED)/$(EMPTY)/$(UNSET)/$(TIER)/$(SECRET)" }]
        env:
        - { name: SET, value: a }
        - { name: EMPTY, value: a }
        - { name: EMPTY }
        - { name: NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
        - { name: APP, valueFrom: { fieldRef: { fieldPath: "metadata.labels['app']" } } }
        - { name: TIER, valueFrom: { fieldRef: { fieldPath: "metadata.labels['tier']" } } }
        - { name: SECRET, valueFrom: { secretKeyRef: { name: s, key: k } } }
  report:
  - "FINDING  Pod a/p: container c does not start or restart because $(EMPTY)"
  - "FINDING  Pod a/p: container c does not start or restart because $(UNSET)"
  - "FINDING  Pod a/p: container c does not start or restart because $(TIER)"
  - "unknown  Pod a/p: container c does not start or restart if $(SECRET)"

- name: an indexed Job's controller sets the index
  objects:
  - kind: Job
    metadata: { namespace: a, name: x, uid: j }
    spec:
      completionMode: Indexed
      template:
        spec:
          restartPolicy: Never
          volumes: [{ name: v }]
          containers: [{ <<: *container, volumeMounts: [{ name: v, mountPath: /v, subPathExpr: $(JOB_COMPLETION_INDEX) }] }]
  report: []

- name: raw block volumes
  objects:
  - { kind: PersistentVolumeClaim, metadata: { namespace: a, name: disk }, spec: &block { volumeMode: Block, accessModes: [ReadWriteOnce] } }
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec: &uses-disk
      volumes: [{ name: v, persistentVolumeClaim: { claimName: disk } }]
      containers:
      - &mounts { <<: *container, volumeMounts: [{ name: v, mountPath: /v }] }
      - { name: device, volumeDevices: [{ name: v }] }
  - { kind: Pod, metadata: { namespace: b, name: p }, spec: *uses-disk }
  - kind: StatefulSet
    metadata: { namespace: a, name: db, uid: s }
    spec: { template: { spec: { containers: [*mounts] } }, volumeClaimTemplates: [{ metadata: { name: v }, spec: *block }] }
  report: ["FINDING  Pod a/p: container c has the raw block volume v", "FINDING  StatefulSet a/db: container c has the raw"]

- name: Gateways on two addresses
  objects:
  - { kind: GatewayClass, metadata: { name: inner, annotations: { raftsman.io/gateway-address: dedicated } } }
  - { kind: Gateway, metadata: { namespace: a, name: both, uid: u1 }, spec: { gatewayClassName: raftsman } }
  - { kind: Gateway, metadata: { namespace: a, name: other-port, uid: u2 }, spec: { gatewayClassName: raftsman } }
  - { kind: Gateway, metadata: { namespace: a, name: dedicated, uid: u3 }, spec: { gatewayClassName: inner } }
  - { kind: Gateway, metadata: { namespace: a, name: shared, uid: u4 }, spec: { gatewayClassName: raftsman } }
  - &own-address
    kind: Service
    metadata: { namespace: raftsman-gateway, name: gateway-u1 }
    spec: { ports: [{ port: 80, protocol: TCP }] }
  - { <<: *own-address, metadata: { namespace: raftsman-gateway, name: gateway-u2 }, spec: { ports: [{ port: 8080 }] } }
  - { <<: *own-address, metadata: { namespace: raftsman-gateway, name: gateway-u3 } }
  report: ["unknown  Gateway a/both: it is served on only one address"]

- name: huge pages
  objects:
  - kind: Node
    metadata: { name: n1 }
    status: { nodeInfo: *previous, capacity: { memory: 8Gi, hugepages-2Mi: 2Gi }, allocatable: { memory: 5Gi } }
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec:
      nodeName: n1
      volumes: [{ name: v, hostPath: { path: /dev/hugepages } }]
      containers:
      - { name: c, volumeMounts: [{ name: v }], resources: { requests: { memory: 4Gi } } }
      - { name: limited, volumeMounts: [{ name: v }], resources: { limits: { hugepages-2Mi: 2Mi } } }
  report:
  - "FINDING  Pod a/p: container c mounts /dev/hugepages"
  - "FINDING  Node n1: its pods request 4Gi of memory, but 3Gi remain"
  - "unknown  Node n1: its pods can use its 2Gi"
  - "unknown  Node n1: it starts no new pod unless"
  - "unknown  Node n1: its reserved memory may include"

- name: supervisors in a cluster that was upgraded to 0.2.0
  objects:
  - *node
  - *system
  - { kind: ClusterRole, metadata: { name: "system:kube-scheduler", creationTimestamp: "2026-01-01T00:00:00Z" } }
  - *old-pod
  - { <<: *old-pod, metadata: { namespace: a, name: new }, status: { startTime: "2026-06-01T00:00:00Z" } }
  - { <<: *old-pod, metadata: { namespace: a, name: done }, status: { startTime: "2026-02-01T00:00:00Z", phase: Succeeded } }
  - <<: *old-pod
    metadata: { namespace: a, name: restarted }
    status:
      startTime: "2026-02-01T00:00:00Z"
      containerStatuses: [{ state: { running: { startedAt: "2026-06-01T00:00:01Z" } } }]
  report: ["FINDING  Pod a/old: its supervisor on n1", "unknown  Pod a/restarted: its supervisor on n1"]

- name: supervisors in a cluster that 0.2.0 founded
  objects:
  - *node
  - *system
  - kind: ClusterRole
    metadata: { name: "system:kube-scheduler", creationTimestamp: "2026-01-01T00:00:01Z" }
    rules: &binding [{ resources: [resourceclaims/binding] }]
  - *old-pod
  report: []

- name: a role that the upgrade to 0.2.0 created proves nothing
  objects:
  - *node
  - *system
  - { kind: ClusterRole, metadata: { name: "system:kube-scheduler", creationTimestamp: "2026-05-01T00:00:00Z" }, rules: *binding }
  - *old-pod
  report: ["FINDING  Pod a/old"]

- name: a silent node from before the window
  objects:
  - kind: Node
    metadata: { name: n1 }
    status: { nodeInfo: { containerRuntimeVersion: "raftsman://0.1.0" }, conditions: [{ type: Ready, status: Unknown }] }
  report: ["FINDING  Node n1: is down"]

- name: metric labels
  objects: [{ kind: Namespace, metadata: { name: kube-system } }]
  report: ["FINDING  Namespace kube-system: apiserver_request_total"]

- name: this release sets no annotation for metric labels
  upgraded: true
  objects: [{ kind: Namespace, metadata: { name: kube-system } }]
  report: []

- name: nulls in CRD rules
  objects:
  - kind: CustomResourceDefinition
    metadata: { name: a.example.com }
    spec:
      versions:
      - schema:
          openAPIV3Schema:
            x-kubernetes-validations: [{ rule: "self.spec.size == null || self.spec.size > 0" }]
            properties:
              spec:
                properties: { size: { nullable: true }, sizes: {} }
                x-kubernetes-validations:
                - rule: "!has(self.size) || self.size > 0"
                - rule: "self.?size.orValue(1) > 0 && self.sizes != null"
                - rule: "self.size > 0"
  report:
  - "FINDING  CustomResourceDefinition a.example.com: the rule `self.spec.size == null"
  - "unknown  CustomResourceDefinition a.example.com: the rule `self.size > 0`"

- name: nulls in mutating policies
  objects:
  - kind: MutatingAdmissionPolicy
    metadata: { name: clears }
    spec: { mutations: [{ applyConfiguration: { expression: "Object{spec: Object.spec{priority: null}}" } }] }
  - kind: MutatingAdmissionPolicy
    metadata: { name: compares }
    spec: { mutations: [{ applyConfiguration: { expression: "Object{data: {'a': oldObject == null ? 'b: null,' : 'c'}}" } }] }
  report: ["FINDING  MutatingAdmissionPolicy clears"]

- name: the gateway
  objects:
  - { kind: ClusterRoleBinding, metadata: { name: raftsman-gateway }, subjects: [{ namespace: raftsman-gateway }] }
  - kind: ConfigMap
    metadata: { namespace: raftsman-gateway, name: gateway-hosts }
    data: &record
      hosts.json: >
        {"conflicts": ["a.com belongs to a; Ingress b/x is still served", "a.com belongs to a; Ingress c/x is refused"],
         "addresses": {"": {"a.com": {"owner": "a", "legacy": ["b", "d"]}}}}
  - { kind: ConfigMap, metadata: { namespace: tenant, name: gateway-hosts }, data: *record }
  - { kind: Ingress, metadata: { namespace: c, name: y, annotations: &auth { nginx.ingress.kubernetes.io/auth-url: "https://a.com:443/auth?to=$host" } } }
  - { kind: Ingress, metadata: { namespace: a, name: y, annotations: *auth } }
  - kind: ClusterRole
    metadata: { name: raftsman-gateway }
    rules: [{ resources: [configmaps, grpcroutes, tlsroutes, tcproutes, udproutes, backendtlspolicies] }]
  report:
  - "FINDING  gateway in raftsman-gateway: a.com belongs to a; Ingress b/x is no longer served"
  - "unknown  gateway in raftsman-gateway: serves a.com for namespace d"
  - "FINDING  Ingress c/y: its auth-url is rejected"
  - "FINDING  ClusterRole raftsman-gateway: lacks listenersets,"

- name: a mirror pod does not show the defaults of its file
  objects:
  - kind: Pod
    metadata: { namespace: a, name: static, annotations: { kubernetes.io/config.mirror: m } }
    spec:
      nodeName: n1
      topologySpreadConstraints: [{ maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway }]
      containers: [{ name: c, image: "i:latest@sha256:0", imagePullPolicy: IfNotPresent }]
  report: ["unknown  Pod a/static: is rejected if", "unknown  Pod a/static: pulls its image"]

- name: federation members
  objects:
  - { kind: ClusterProfile, metadata: { namespace: f, name: old }, status: { version: { kubernetes: 1.36.0+raftsman.0.1.0 } } }
  - { kind: ClusterProfile, metadata: { namespace: f, name: new }, status: { version: { kubernetes: 1.36.0+raftsman.0.2.0 } } }
  report: ["FINDING  ClusterProfile f/old"]

- name: a Scale of zero replicas
  objects:
  - kind: ValidatingAdmissionPolicy
    metadata: { name: reads }
    spec: { matchConstraints: { resourceRules: &scale [{ resources: [deployments/scale] }] }, validations: &reads [{ expression: "object.spec.replicas < 9" }] }
  - kind: ValidatingAdmissionPolicy
    metadata: { name: tests }
    spec: { matchConstraints: { resourceRules: *scale }, matchConditions: [{ expression: "has(object.spec.replicas)" }], validations: *reads }
  - kind: ValidatingAdmissionPolicy
    metadata: { name: no-scale }
    spec: { matchConstraints: { resourceRules: [{ resources: [deployments] }] }, validations: *reads }
  - { kind: MutatingWebhookConfiguration, metadata: { name: hook }, webhooks: [{ rules: *scale }] }
  report: ["FINDING  ValidatingAdmissionPolicy reads", "unknown  MutatingWebhookConfiguration hook"]

- name: a backup directory without a passphrase
  objects: []
  config: { backup: { dir: /backups } }
  report: ["FINDING  master m1: writes unencrypted backups"]

- name: a backup directory with a passphrase
  objects: []
  config: { backup: { dir: /backups, passphraseFile: /passphrase } }
  report: []

- name: AppArmor's default profile, requested or newly applied
  objects:
  - kind: Pod
    metadata: { namespace: a, name: requests }
    spec: { <<: *valid, securityContext: { appArmorProfile: { type: RuntimeDefault } } }
  - kind: Pod
    metadata: { namespace: a, name: mounts }
    spec: { containers: [&mounts { <<: *container, securityContext: { capabilities: { add: [SYS_ADMIN] } } }] }
  - kind: Pod
    metadata: { namespace: a, name: opts-out }
    spec: { containers: [*mounts], securityContext: { appArmorProfile: { type: Unconfined } } }
  report: ["unknown  Pod a/requests: container c no longer starts", "unknown  Pod a/mounts: container c gets the default"]

- name: NFS mounts that may fall back to version 3
  objects:
  - { kind: PersistentVolume, metadata: { name: any }, spec: { nfs: &export { server: files, path: /data } } }
  - { kind: PersistentVolume, metadata: { name: four }, spec: { nfs: *export, mountOptions: [nfsvers=4.1] } }
  - { kind: Pod, metadata: { namespace: a, name: inline }, spec: { <<: *valid, volumes: [{ name: v, nfs: *export }] } }
  report: ["unknown  PersistentVolume any", "unknown  Pod a/inline"]

- name: routes and policies that the gateway rejects
  objects:
  - kind: HTTPRoute
    metadata: { namespace: a, name: match }
    status:
      parents:
      - &rejecting
        controllerName: raftsman.io/gateway
        conditions:
        - type: PartiallyInvalid
          reason: UnsupportedValue
          message: "spec.rules[0]: unsupported filter ExtensionRef; spec.rules[1]: unsupported path type Glob"
      - *rejecting
  - { kind: GRPCRoute, metadata: { namespace: a, name: match }, status: { parents: [*rejecting] } }
  - { kind: HTTPRoute, metadata: { namespace: a, name: foreign }, status: { parents: [{ <<: *rejecting, controllerName: example.com/other }] } }
  - kind: HTTPRoute
    metadata: { namespace: a, name: filter }
    status:
      parents:
      - controllerName: raftsman.io/gateway
        conditions: [{ type: Accepted, reason: UnsupportedValue, message: "spec.rules[0]: unsupported filter ExtensionRef" }]
  - kind: HTTPRoute
    metadata: { namespace: a, name: behind-filter }
    spec: { rules: [{ filters: [{ type: ExtensionRef }], matches: [{ path: { type: RegularExpression, value: "/(?!x)" } }] }] }
    status:
      parents:
      - controllerName: raftsman.io/gateway
        conditions: [{ type: Accepted, reason: UnsupportedValue, message: "spec.rules[0]: unsupported filter ExtensionRef" }]
  - { kind: Service, metadata: { namespace: a, name: web }, spec: { ports: [{ name: https, port: 443 }] } }
  - kind: BackendTLSPolicy
    metadata: { namespace: a, name: tls }
    spec: { targetRefs: [{ group: "", kind: Service, name: web, sectionName: htps }] }
    status: &other-problem { ancestors: [{ controllerName: raftsman.io/gateway, conditions: [{ type: Accepted, reason: Conflicted }] }] }
  - kind: BackendTLSPolicy
    metadata: { namespace: a, name: found }
    spec: { targetRefs: [{ group: "", kind: Service, name: web, sectionName: https }] }
    status: *other-problem
  report:
  - "FINDING  HTTPRoute a/match: all requests"
  - "FINDING  GRPCRoute a/match"
  - "FINDING  HTTPRoute a/behind-filter"
  - "FINDING  BackendTLSPolicy a/tls"

- name: Ingress paths that the gateway rejects, although their Events have expired
  objects:
  - { kind: IngressClass, metadata: { name: raftsman }, spec: { controller: raftsman.io/ingress } }
  - kind: Ingress
    metadata: { namespace: a, name: path, annotations: { nginx.ingress.kubernetes.io/use-regex: "true" } }
    spec: &lookahead
      ingressClassName: raftsman
      rules: [{ http: { paths: [{ path: "/(?!x)", pathType: ImplementationSpecific, backend: &web { service: { name: web, port: { number: 80 } } } }] } }]
  - kind: Ingress
    metadata: { namespace: a, name: restricted, annotations: { nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8 } }
    spec: *lookahead
  - kind: Ingress
    metadata: { namespace: a, name: foreign, annotations: { nginx.ingress.kubernetes.io/use-regex: "true" } }
    spec: { <<: *lookahead, ingressClassName: traefik }
  - kind: Ingress
    metadata: { namespace: a, name: rewrite, annotations: { nginx.ingress.kubernetes.io/rewrite-target: /$host } }
    spec: &plain { ingressClassName: raftsman, rules: [{ http: { paths: [{ path: /a, pathType: Prefix, backend: *web }] } }] }
  - { kind: Ingress, metadata: { namespace: a, name: limit, annotations: { nginx.ingress.kubernetes.io/limit-rps: many } }, spec: *plain }
  report: ["FINDING  Ingress a/path", "FINDING  Ingress a/rewrite"]

- name: an auth-url that ends in a namespace
  objects:
  - { kind: Namespace, metadata: { name: dev } }
  - { kind: IngressClass, metadata: { name: raftsman }, spec: { controller: raftsman.io/ingress } }
  - kind: Ingress
    metadata: { namespace: a, name: sso, annotations: { nginx.ingress.kubernetes.io/auth-url: "https://company.dev/" } }
    spec: *plain
  report: ["unknown  Ingress a/sso"]

- name: nodes that cannot be probed
  objects:
  - { kind: Node, metadata: { name: home, annotations: &nat { raftsman.io/behind-nat: 203.0.113.1 } } }
  - { kind: Node, metadata: { name: vpn, annotations: *nat, labels: { raftsman.io/private-network: "" } } }
  report: ["unknown  Node home: it is behind NAT"]

- name: workloads that no longer fail over early
  objects:
  - { kind: Deployment, metadata: { namespace: a, name: web, uid: d }, spec: *valid-set }
  - { kind: ReplicaSet, metadata: { namespace: a, name: web-1, uid: r, ownerReferences: *of-deployment }, spec: *valid-set }
  - kind: Pod
    metadata: { namespace: a, name: p1, ownerReferences: *of-replica-set }
    spec: &host-path { <<: *valid, volumes: [{ name: v, hostPath: { path: /data } }] }
  - { kind: Pod, metadata: { namespace: a, name: p2, ownerReferences: *of-replica-set }, spec: *host-path }
  - kind: Pod
    metadata: { namespace: a, name: p3, ownerReferences: *of-replica-set, annotations: { cluster-autoscaler.kubernetes.io/safe-to-evict: "false" } }
    spec: *valid
  - kind: Pod
    metadata: { namespace: a, name: db-0, ownerReferences: *of-stateful-set }
    spec: &empty-dir { <<: *valid, volumes: [{ name: v, emptyDir: {} }] }
  - kind: PersistentVolume
    metadata: { name: path }
    spec: { hostPath: { path: /data }, claimRef: { namespace: b, name: data } }
    status: { phase: Bound }
  - kind: Pod
    metadata: { namespace: b, name: db-0, ownerReferences: *of-stateful-set }
    spec: { <<: *valid, volumes: [{ name: v, persistentVolumeClaim: { claimName: data } }] }
  report:
  - "unknown  Deployment a/web: its pods wait for a lost node as in Kubernetes, instead of failing over early (HostPath)"
  - "unknown  Deployment a/web: its pods wait for a lost node as in Kubernetes, instead of failing over early (NotSafeToEvict)"
  - "unknown  StatefulSet a/db: its pods wait for a lost node as in Kubernetes, instead of failing over early (ScratchVolume)"
  - "unknown  StatefulSet b/db: its pods wait for a lost node as in Kubernetes, instead of failing over early (HostPath)"

- name: pods that still fail over, or never did
  objects:
  - { kind: Pod, metadata: { namespace: a, name: scratch, ownerReferences: *of-replica-set }, spec: *empty-dir }
  - kind: Pod
    metadata: { namespace: a, name: opts-in, ownerReferences: *of-replica-set, annotations: { raftsman.io/fencing: freeze } }
    spec: *host-path
  - { kind: Pod, metadata: { namespace: a, name: bare }, spec: *host-path }
  report: []

- name: probes whose command is expanded
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec:
      containers:
      - name: c
        env: [{ name: PORT, value: "1" }]
        startupProbe: { exec: { command: [sh, -c, "ping $(hostname) $PORT"] } }
        livenessProbe: { exec: { command: [sh, -c, "kill -0 $$"] } }
        readinessProbe: { exec: { command: [ping, "$(hostname):$(PORT)"] } }
  report:
  - "unknown  Pod a/p: container c runs another command as its livenessProbe"
  - "unknown  Pod a/p: container c runs another command as its readinessProbe"

- name: a tenant cannot forge a line
  objects:
  - kind: Pod
    metadata: { namespace: a, name: p }
    spec: { containers: [{ name: c, workingDir: "/a\nFINDING  forged" }] }
  report: ["unknown  Pod a/p"]

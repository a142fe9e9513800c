# What admission plugins read. The test starts without an input's objects, goes through its states, and deletes them.
#
# states:         lists of objects. Those of one state are applied, and deleted if the next state lacks them.
# pod:            a merge patch for the pods that are created in each state.
# skipsAdmission: the objects are written without admission.
#
# The webhooks are fakes: see `respond` in server.rs.

- name: limit range
  states:
    - - &limits
        apiVersion: v1
        kind: LimitRange
        metadata: {name: limits}
        spec: {limits: [{type: Container, default: {memory: 1Gi}}]}
    - - {apiVersion: v1, kind: LimitRange, metadata: {name: limits}, spec: {limits: [{type: Container, default: {memory: 2Gi}}]}}
    - - {apiVersion: v1, kind: LimitRange, metadata: {name: limits}, spec: {limits: [{type: Pod, min: {cpu: "1"}}]}}

- name: quota
  states:
    - - {apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {pods: "9", count/events: "9"}}}
    - - {apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {pods: "0", count/events: "0"}}}
    - - {apiVersion: v1, kind: ResourceQuota, metadata: {name: scoped}, spec: {hard: {pods: "0"}, scopes: [NotBestEffort]}}

- name: default priority class
  states:
    - - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: usual}, value: 5, globalDefault: true}
    - - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: usual}, value: 5}

- name: named priority class
  pod: {spec: {priorityClassName: high}}
  states:
    - - &high {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 9}

- name: runtime class
  pod: {spec: {runtimeClassName: sandbox}}
  states:
    - - {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: sandbox}, handler: runc}
    - - apiVersion: node.k8s.io/v1
        kind: RuntimeClass
        metadata: {name: sandbox}
        handler: runc
        overhead: {podFixed: {cpu: 100m}}
        scheduling: {nodeSelector: {a: b}, tolerations: [{operator: Exists}]}

- name: default service account
  states:
    - - {apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, automountServiceAccountToken: false}
    - - {apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [{name: registry}]}

- name: named service account
  pod: {spec: {serviceAccountName: robot}}
  states:
    - - {apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}

- name: node of the pods
  pod: {spec: {nodeName: "n"}}
  states:
    - - {apiVersion: v1, kind: Node, metadata: {name: "n", labels: {topology.kubernetes.io/zone: a}}}
    - - {apiVersion: v1, kind: Node, metadata: {name: "n", labels: {topology.kubernetes.io/zone: b}}}

# Deleting the Namespace leaves it terminating.
- name: pod security
  states:
    - - {apiVersion: v1, kind: Namespace, metadata: {name: team, labels: {pod-security.kubernetes.io/warn: restricted}}}
    - - {apiVersion: v1, kind: Namespace, metadata: {name: team, labels: {pod-security.kubernetes.io/enforce: baseline}}}
    - - {apiVersion: v1, kind: Namespace, metadata: {name: team, labels: {pod-security.kubernetes.io/enforce: restricted}}}
    - - {apiVersion: v1, kind: Namespace, metadata: {name: team}}

- name: tenant
  states:
    - - &tenant {apiVersion: v1, kind: Namespace, metadata: {name: team, labels: {raftsman.io/tenant: "true"}}}

- name: tenant without its quota
  skipsAdmission: true
  pod: {spec: {volumes: [{name: v, nfs: {server: nfs.test, path: /}}]}}
  states:
    - [*tenant]

- name: priority in a tenant
  skipsAdmission: true
  pod: {spec: {priorityClassName: high}}
  states:
    - [*high]
    - [*high, *tenant]
    - - *high
      - *tenant
      - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: higher}, value: 10, globalDefault: true}
    - [*high, *tenant]

- name: template namespace
  skipsAdmission: true
  states:
    - - {apiVersion: v1, kind: Namespace, metadata: {name: team, labels: {federation.raftsman.io/template-for: team}}}

- name: validating policy for creates
  states:
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicy
        metadata: {name: names}
        spec:
          matchConstraints:
            resourceRules:
              - &creates {operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods, events]}
          validations: [{expression: "object.metadata.name.matches('[0-7a-m]$')"}]
      - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicyBinding
        metadata: {name: names}
        spec: {policyName: names, validationActions: [Deny]}

- name: validating policy for statuses
  states:
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicy
        metadata: {name: specs}
        spec:
          matchConstraints:
            resourceRules:
              - &statuses {operations: [UPDATE], apiGroups: ["", apps], apiVersions: [v1], resources: ["*/status"]}
          validations: [{expression: "!has(object.spec.containers) && !has(object.spec.template)"}]
      - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicyBinding
        metadata: {name: specs}
        spec: {policyName: specs, validationActions: [Deny]}

- name: validating policy with parameters
  states:
    - - &policy
        apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicy
        metadata: {name: switch}
        spec:
          paramKind: {apiVersion: v1, kind: ConfigMap}
          matchConstraints: {resourceRules: [*creates]}
          validations: [{expression: "params.data.allow == 'true'"}]
      - &binding
        apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingAdmissionPolicyBinding
        metadata: {name: switch}
        spec: {policyName: switch, validationActions: [Deny], paramRef: {name: switch, parameterNotFoundAction: Allow}}
      - {apiVersion: v1, kind: ConfigMap, metadata: {name: switch}, data: {allow: "true"}}
    - - *policy
      - *binding
      - {apiVersion: v1, kind: ConfigMap, metadata: {name: switch}, data: {allow: "false"}}
    - [*policy]

- name: mutating policy
  states:
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: MutatingAdmissionPolicy
        metadata: {name: label}
        spec:
          matchConstraints: {resourceRules: [*creates]}
          reinvocationPolicy: Never
          mutations:
            - patchType: JSONPatch
              jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/metadata/labels', value: {'mutated': 'a'}}]"}
      - apiVersion: admissionregistration.k8s.io/v1
        kind: MutatingAdmissionPolicyBinding
        metadata: {name: label}
        spec: {policyName: label}

- name: mutating webhook
  states:
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: MutatingWebhookConfiguration
        metadata: {name: annotate}
        webhooks:
          - name: annotate.example.com
            clientConfig: {url: "https://webhook.test/annotate"}
            sideEffects: None
            admissionReviewVersions: [v1]
            rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods, pods/binding, events]}]

# Any mutating webhook makes the built-in plugins run twice.
- name: mutating webhook for another resource
  states:
    - [*limits]
    - - *limits
      - apiVersion: admissionregistration.k8s.io/v1
        kind: MutatingWebhookConfiguration
        metadata: {name: secrets}
        webhooks:
          - name: secrets.example.com
            clientConfig: {url: "https://webhook.test/annotate"}
            sideEffects: None
            admissionReviewVersions: [v1]
            rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [secrets]}]

- name: validating webhook
  states:
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingWebhookConfiguration
        metadata: {name: deny}
        webhooks:
          - name: deny.example.com
            clientConfig: {url: "https://webhook.test/deny"}
            sideEffects: None
            admissionReviewVersions: [v1]
            rules: [*creates]
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingWebhookConfiguration
        metadata: {name: deny}
        webhooks:
          - name: deny.example.com
            clientConfig: {url: "https://webhook.test/deny"}
            sideEffects: None
            admissionReviewVersions: [v1]
            rules: [{operations: [CREATE], apiGroups: [events.k8s.io], apiVersions: [v1], resources: [events]}]
    - - apiVersion: admissionregistration.k8s.io/v1
        kind: ValidatingWebhookConfiguration
        metadata: {name: deny}
        webhooks:
          - name: deny.example.com
            clientConfig: {url: "https://webhook.test/deny"}
            sideEffects: None
            admissionReviewVersions: [v1]
            rules: [*statuses]
            matchConditions: [{name: whole, expression: "has(object.spec.containers) || has(object.spec.template)"}]

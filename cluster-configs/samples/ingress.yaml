# Serves the cluster's Ingresses, and the Gateway API's Gateways and HTTPRoutes: an unprivileged pod on each node, of the program that
# the node runs itself. `raftsman gateway --manifest | kubectl apply -f -` is the same.
#
#   kubectl apply -f cluster-configs/samples/ingress.yaml
#   kubectl create ingress web --rule='web.example.com/*=web:80'
#   kubectl get ingress web                                     # its address is the Service's below
apiVersion: v1
kind: Namespace
metadata:
  name: raftsman-gateway
  labels: { pod-security.kubernetes.io/enforce: restricted }
---
# For Ingresses that name no class. Take the annotation out where another controller has them.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: raftsman
  annotations: { ingressclass.kubernetes.io/is-default-class: "true" }
spec:
  controller: raftsman.io/ingress
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: gateway, namespace: raftsman-gateway }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: raftsman-gateway }
rules:
- apiGroups: [""]
  resources: [services, namespaces, secrets]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses, ingressclasses]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses, gateways, httproutes, referencegrants]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses]
  verbs: [create]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses/status, gateways/status, httproutes/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: raftsman-gateway }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: raftsman-gateway }
subjects:
- { kind: ServiceAccount, name: gateway, namespace: raftsman-gateway }
---
# One of the pods writes statuses: the one that holds a Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: gateway, namespace: raftsman-gateway }
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: gateway, namespace: raftsman-gateway }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: gateway }
subjects:
- { kind: ServiceAccount, name: gateway, namespace: raftsman-gateway }
---
# Backends see in X-Forwarded-For who asks. With externalTrafficPolicy: Local that is the client in any case, and else it may be the node
# by which the client came.
apiVersion: v1
kind: Service
metadata: { name: gateway, namespace: raftsman-gateway }
spec:
  type: LoadBalancer
  selector: { app: gateway }
  ports:
  - { name: http, port: 80, targetPort: http }
  - { name: https, port: 443, targetPort: https }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: gateway, namespace: raftsman-gateway }
spec:
  selector: { matchLabels: { app: gateway } }
  template:
    metadata: { labels: { app: gateway } }
    spec:
      serviceAccountName: gateway
      # Requests that have begun are answered, also long ones.
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
      - name: gateway
        # Every node has it: it is the node's own program, and is never pulled.
        image: raftsman.local/raftsman:node
        args: [gateway]
        ports:
        - { name: http, containerPort: 8080 }
        - { name: https, containerPort: 8443 }
        - { name: status, containerPort: 10254 }
        readinessProbe: { httpGet: { path: /readyz, port: status }, periodSeconds: 2 }
        livenessProbe: { httpGet: { path: /healthz, port: status } }
        resources:
          requests: { cpu: 50m, memory: 64Mi }
          limits: { memory: 512Mi }
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: { drop: [ALL] }
---
# The Gateway API's kinds, as far as they are served here. Upstream's own definitions do as well: leave these out where they are.
# Fields that raftsman does not support are declared too, so that they are not pruned and the gateway can report them in the status.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gatewayclasses.gateway.networking.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, the part of the Gateway API that raftsman serves" }
spec:
  group: gateway.networking.k8s.io
  scope: Cluster
  names: { kind: GatewayClass, listKind: GatewayClassList, plural: gatewayclasses, singular: gatewayclass, shortNames: [gc], categories: [gateway-api] }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    additionalPrinterColumns:
    - { name: Controller, type: string, jsonPath: .spec.controllerName }
    - { name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status' }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [controllerName]
            properties:
              controllerName: { type: string, minLength: 1, maxLength: 253, description: Whose Gateways of this class are. }
              description: { type: string, maxLength: 64 }
              parametersRef: { type: object, x-kubernetes-preserve-unknown-fields: true }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gateways.gateway.networking.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, the part of the Gateway API that raftsman serves" }
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: { kind: Gateway, listKind: GatewayList, plural: gateways, singular: gateway, shortNames: [gtw], categories: [gateway-api] }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    additionalPrinterColumns:
    - { name: Class, type: string, jsonPath: .spec.gatewayClassName }
    - { name: Address, type: string, jsonPath: '.status.addresses[*].value' }
    - { name: Programmed, type: string, jsonPath: '.status.conditions[?(@.type=="Programmed")].status' }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [gatewayClassName, listeners]
            properties:
              gatewayClassName: { type: string, minLength: 1, maxLength: 253 }
              addresses:
                type: array
                maxItems: 16
                items: { type: object, properties: { type: { type: string }, value: { type: string, maxLength: 253 } } }
              tls:
                type: object
                properties:
                  frontend: { type: object, x-kubernetes-preserve-unknown-fields: true }
                  backend: { type: object, x-kubernetes-preserve-unknown-fields: true }
              infrastructure: { type: object, x-kubernetes-preserve-unknown-fields: true }
              allowedListeners: { type: object, x-kubernetes-preserve-unknown-fields: true }
              backendTLS: { type: object, x-kubernetes-preserve-unknown-fields: true }
              defaultScope: { type: string }
              listeners:
                type: array
                minItems: 1
                maxItems: 64
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items:
                  type: object
                  required: [name, port, protocol]
                  properties:
                    name: { type: string, minLength: 1, maxLength: 253 }
                    hostname: { type: string, minLength: 1, maxLength: 253, description: 'The hosts: one, or *.DOMAIN; without it, all.' }
                    port: { type: integer, format: int32, minimum: 1, maximum: 65535 }
                    protocol: { type: string, minLength: 1, maxLength: 255, description: HTTP or HTTPS. }
                    tls:
                      type: object
                      properties:
                        mode: { type: string }
                        certificateRefs:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [name]
                            properties: { group: { type: string }, kind: { type: string }, namespace: { type: string }, name: { type: string } }
                        options: { type: object, additionalProperties: { type: string } }
                        frontendValidation: { type: object, x-kubernetes-preserve-unknown-fields: true }
                    allowedRoutes:
                      type: object
                      properties:
                        kinds:
                          type: array
                          items: { type: object, required: [kind], properties: { group: { type: string }, kind: { type: string } } }
                        namespaces:
                          type: object
                          properties:
                            from: { type: string }
                            selector:
                              type: object
                              properties:
                                matchLabels: { type: object, additionalProperties: { type: string } }
                                matchExpressions:
                                  type: array
                                  items:
                                    type: object
                                    required: [key, operator]
                                    properties:
                                      key: { type: string }
                                      operator: { type: string }
                                      values: { type: array, items: { type: string } }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: httproutes.gateway.networking.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, the part of the Gateway API that raftsman serves" }
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: { kind: HTTPRoute, listKind: HTTPRouteList, plural: httproutes, singular: httproute, categories: [gateway-api] }
  versions:
  - name: v1
    served: true
    storage: true
    subresources: { status: {} }
    additionalPrinterColumns:
    - { name: Hostnames, type: string, jsonPath: .spec.hostnames }
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              parentRefs:
                type: array
                maxItems: 32
                items:
                  type: object
                  required: [name]
                  properties:
                    group: { type: string }
                    kind: { type: string }
                    name: { type: string, minLength: 1, maxLength: 253 }
                    namespace: { type: string, minLength: 1, maxLength: 63 }
                    sectionName: { type: string, minLength: 1, maxLength: 253, description: One listener of the Gateway. }
                    port: { type: integer, format: int32, minimum: 1, maximum: 65535 }
              hostnames: { type: array, maxItems: 16, items: { type: string, minLength: 1, maxLength: 253 } }
              rules:
                type: array
                maxItems: 16
                items:
                  type: object
                  properties:
                    name: { type: string }
                    matches:
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        properties:
                          path: { type: object, properties: { type: { type: string }, value: { type: string } } }
                          method: { type: string }
                          headers: &value-matches
                            type: array
                            items:
                              type: object
                              required: [name]
                              properties: { type: { type: string }, name: { type: string }, value: { type: string } }
                          queryParams: *value-matches
                    filters: &filters
                      type: array
                      maxItems: 16
                      items:
                        type: object
                        required: [type]
                        properties:
                          type: { type: string }
                          requestHeaderModifier: &header-modifier
                            type: object
                            properties:
                              set: &headers
                                type: array
                                items: { type: object, required: [name], properties: { name: { type: string }, value: { type: string } } }
                              add: *headers
                              remove: { type: array, items: { type: string } }
                          responseHeaderModifier: *header-modifier
                          requestRedirect:
                            type: object
                            properties:
                              scheme: { type: string }
                              hostname: { type: string }
                              port: { type: integer, format: int32, minimum: 1, maximum: 65535 }
                              statusCode: { type: integer }
                              path: &path-modifier
                                type: object
                                properties: { type: { type: string }, replaceFullPath: { type: string }, replacePrefixMatch: { type: string } }
                          urlRewrite: { type: object, properties: { hostname: { type: string }, path: *path-modifier } }
                          requestMirror:
                            type: object
                            properties:
                              backendRef:
                                type: object
                                required: [name]
                                properties:
                                  group: { type: string }
                                  kind: { type: string }
                                  namespace: { type: string }
                                  name: { type: string }
                                  port: { type: integer, format: int32, minimum: 1, maximum: 65535 }
                              percent: { type: integer }
                              fraction: { type: object, x-kubernetes-preserve-unknown-fields: true }
                          cors: { type: object, x-kubernetes-preserve-unknown-fields: true }
                          externalAuth: { type: object, x-kubernetes-preserve-unknown-fields: true }
                          extensionRef: { type: object, x-kubernetes-preserve-unknown-fields: true }
                    backendRefs:
                      type: array
                      maxItems: 16
                      items:
                        type: object
                        required: [name]
                        properties:
                          group: { type: string }
                          kind: { type: string }
                          namespace: { type: string }
                          name: { type: string, minLength: 1, maxLength: 253 }
                          port: { type: integer, format: int32, minimum: 1, maximum: 65535 }
                          weight: { type: integer, format: int32, minimum: 0, maximum: 1000000 }
                          filters: *filters
                    timeouts: { type: object, properties: { request: { type: string }, backendRequest: { type: string } } }
                    retry: { type: object, x-kubernetes-preserve-unknown-fields: true }
                    sessionPersistence: { type: object, x-kubernetes-preserve-unknown-fields: true }
          status: { type: object, x-kubernetes-preserve-unknown-fields: true }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: referencegrants.gateway.networking.k8s.io
  annotations: { api-approved.kubernetes.io: "unapproved, the part of the Gateway API that raftsman serves" }
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: { kind: ReferenceGrant, listKind: ReferenceGrantList, plural: referencegrants, singular: referencegrant, shortNames: [refgrant], categories: [gateway-api] }
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [from, to]
            properties:
              from:
                type: array
                minItems: 1
                maxItems: 16
                items:
                  type: object
                  required: [group, kind, namespace]
                  properties:
                    group: { type: string, maxLength: 253 }
                    kind: { type: string, minLength: 1, maxLength: 63 }
                    namespace: { type: string, minLength: 1, maxLength: 63 }
              to:
                type: array
                minItems: 1
                maxItems: 16
                items:
                  type: object
                  required: [group, kind]
                  properties:
                    group: { type: string, maxLength: 253 }
                    kind: { type: string, minLength: 1, maxLength: 63 }
                    name: { type: string, minLength: 1, maxLength: 253 }

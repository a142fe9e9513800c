apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
- {apiGroups: [""], resources: [configmaps, namespaces, nodes, secrets, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      terminationGracePeriodSeconds: 1
      containers:
      - name: traefik
        image: raftsman.local/busybox:1
        command:
        - /traefik
        - --global.checknewversion=false
        - --global.sendanonymoususage=false
        - --entrypoints.web.address=:8000
        - --providers.kubernetesingress=true
        - --providers.kubernetesingress.ingressendpoint.hostname=traefik.example.com
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
        volumeMounts: [{name: binary, mountPath: /traefik, readOnly: true}]
      volumes: [{name: binary, hostPath: {path: BINARY_PATH, type: File}}]
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec: {type: NodePort, selector: {app: traefik}, ports: [{port: 8000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik-backend}
spec:
  selector: {matchLabels: {app: traefik-backend}}
  template:
    metadata: {labels: {app: traefik-backend}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: httpd
        image: raftsman.local/busybox:1
        command: [sh, -c, "cd /var/www && hostname | tee hostname > unrouted && exec httpd -f -p 8080"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: traefik-backend}
spec: {selector: {app: traefik-backend}, ports: [{name: http, port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: traefik-backend}
spec:
  ingressClassName: traefik
  rules:
  - http:
      paths:
      - {path: /hostname, pathType: Prefix, backend: {service: {name: traefik-backend, port: {name: http}}}}

# A server and its client on different nodes. Both use the default seccomp profile, because system calls differ by architecture.
apiVersion: v1
kind: Pod
metadata:
  name: server
  labels: { app: server }
spec:
  nodeSelector: { kubernetes.io/arch: arm64, kubernetes.io/hostname: n1 }
  securityContext: { seccompProfile: { type: RuntimeDefault } }
  containers:
  - name: server
    image: raftsman.local/busybox:1
    command: [sh, -ec, "uname -m >/tmp/page; mv /tmp/page /tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
---
apiVersion: v1
kind: Service
metadata: { name: server }
spec:
  selector: { app: server }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: v1
kind: Pod
metadata: { name: client }
spec:
  nodeSelector: { kubernetes.io/arch: arm64, kubernetes.io/hostname: n2 }
  securityContext: { seccompProfile: { type: RuntimeDefault } }
  containers:
  - name: client
    image: raftsman.local/busybox:1
    command: [sh, -ec, "grep Seccomp: /proc/self/status; exec sleep 86400"]

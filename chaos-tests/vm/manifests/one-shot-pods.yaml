# Prints its user if a privileged container that is not root can open /dev/null.
apiVersion: v1
kind: Pod
metadata: { name: privileged, labels: { app: one-shot } }
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: raftsman.local/busybox:1
    command: [sh, -ec, "echo >/dev/null; id -u"]
    securityContext: { privileged: true, runAsUser: 1000 }
---
# systemd-resolved's 127.0.0.53 is unreachable from a pod, so it needs the servers behind it.
apiVersion: v1
kind: Pod
metadata: { name: host-dns, labels: { app: one-shot } }
spec:
  restartPolicy: Never
  dnsPolicy: Default
  containers:
  - name: main
    image: raftsman.local/busybox:1
    command: [nslookup, -type=a, router.example.]

# A pod without a controller. It records in its volume what still works when it gets its preStop hook and SIGTERM.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 1Mi } }
---
apiVersion: v1
kind: ConfigMap
metadata: { name: scripts }
data:
  record: |
    nslookup -type=a web.default.svc.cluster.local. >/dev/null && cluster=ok
    nslookup -type=a "$1.router.example." >/dev/null && upstream=ok
    echo "$1 cluster-dns=$cluster upstream-dns=$upstream" >>/data/events
---
apiVersion: v1
kind: Pod
metadata: { name: bare, labels: { app: bare } }
spec:
  terminationGracePeriodSeconds: 80
  containers:
  - name: main
    image: raftsman.local/busybox:1
    # Stopping takes longer than the unit's TimeoutStopSec.
    command: [sh, -c, "trap 'sleep 32; sh /scripts/record term; exit' TERM; sleep 999999999 & wait"]
    lifecycle:
      preStop: { exec: { command: [sh, /scripts/record, prestop] } }
    volumeMounts:
    - { name: data, mountPath: /data }
    - { name: scripts, mountPath: /scripts }
  volumes:
  - { name: data, persistentVolumeClaim: { claimName: data } }
  - { name: scripts, configMap: { name: scripts } }

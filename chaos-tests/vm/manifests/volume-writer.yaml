# Writes to a replicated volume on the VM: numbered, synced rows, and beside them a large file as fast as it can.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: rows }
spec:
  storageClassName: replicated
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 256Mi } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: writer }
spec:
  selector: { matchLabels: { app: writer } }
  template:
    metadata: { labels: { app: writer } }
    spec:
      nodeSelector: { kubernetes.io/hostname: m1 }
      # Neither eviction nor the OOM killer may end the writes when memory runs out.
      priorityClassName: system-node-critical
      tolerations: [{ operator: Exists }]
      containers:
      - name: main
        image: raftsman.local/busybox:1
        command:
        - sh
        - -ec
        - |
          trap exit TERM
          head -c 4194304 /dev/urandom >/chunk
          { while for _ in $(seq 32); do cat /chunk; done 1<>/data/bulk; do :; done; kill 1; } &

          touch /data/rows
          row=$(wc -l </data/rows)
          while :; do
            row=$((row + 1))
            echo $row >>/data/rows
            sync /data/rows
            read -r uptime _ </proc/uptime
            echo "$row $uptime" >>/host/acknowledged
            sleep 0.2
          done
        volumeMounts:
        - { name: data, mountPath: /data }
        - { name: host, mountPath: /host }
      volumes:
      - { name: data, persistentVolumeClaim: { claimName: rows } }
      - { name: host, hostPath: { path: /var/lib/writer, type: DirectoryOrCreate } }

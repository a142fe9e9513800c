# The claim that `raftsman up` mounts in place of the emptyDir in mysql.yaml, if three nodes can hold its copies.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: mysql-sample
  labels: { app: mysql }
spec:
  storageClassName: replicated
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 256Mi }

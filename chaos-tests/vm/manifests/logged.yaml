# The last write before the amd64 master is killed.
apiVersion: v1
kind: ConfigMap
metadata: { name: logged, namespace: stored }
data: { source: raft-log }

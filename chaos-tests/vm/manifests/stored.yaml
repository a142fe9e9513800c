# Objects that amd64 writes to a RocksDB table. Some bytes are above 127, because C's char is signed on amd64 and unsigned on arm64.
apiVersion: v1
kind: Namespace
metadata: { name: stored }
---
apiVersion: v1
kind: ConfigMap
metadata: { name: settings, namespace: stored }
data: { text: "Grüße, 世界" }
binaryData: { bytes: AH+A/v8= }
---
apiVersion: v1
kind: Secret
metadata: { name: password, namespace: stored }
stringData: { password: written-on-amd64 }
---
apiVersion: v1
kind: Service
metadata: { name: database, namespace: stored }
spec:
  ports: [{ port: 3306 }]

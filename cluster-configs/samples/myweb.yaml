# The sample application's web tier: Tomcat, on port 30001 of every node. Each visit adds a row to the database.
apiVersion: v1
kind: ReplicationController
metadata:
  name: myweb
  labels: { app: myweb }
spec:
  replicas: 2
  selector: { app: myweb }
  template:
    metadata:
      labels: { app: myweb }
    spec:
      containers:
      - name: myweb
        image: raftsman.local/tomcat-sample:1
        imagePullPolicy: IfNotPresent
        env:
        - { name: MYSQL_DNS_NAME, value: mysql }
        - { name: MYSQL_ROOT_PASSWORD, value: "123456" }
        ports:
        - { containerPort: 8080, name: http }
        # The limit covers a heap of up to 128 MB, 64 MB of classes and code, threads and mapped files. Tomcat uses about 115 MB.
        resources:
          requests: { memory: 128Mi }
          limits: { memory: 256Mi }
        readinessProbe:
          httpGet: { path: /healthz.txt, port: 8080 }
          periodSeconds: 2
        # Tomcat resets requests in flight when it gets SIGTERM. The delay lets every node remove the pod from the Service, and
        # lets the last requests finish.
        lifecycle:
          preStop: { sleep: { seconds: 3 } }
---
apiVersion: v1
kind: Service
metadata:
  name: myweb
  labels: { app: myweb }
spec:
  type: NodePort
  selector: { app: myweb }
  ports:
  - { name: http, port: 8080, targetPort: 8080, nodePort: 30001 }

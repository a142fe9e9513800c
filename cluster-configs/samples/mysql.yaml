# The sample application's database: MariaDB, behind the Service `mysql`.
apiVersion: v1
kind: ReplicationController
metadata:
  name: mysql
  labels: { app: mysql }
spec:
  replicas: 1
  selector: { app: mysql }
  template:
    metadata:
      labels: { app: mysql }
    spec:
      containers:
      - name: mysql
        image: raftsman.local/mariadb:1
        imagePullPolicy: IfNotPresent
        env:
        - { name: MYSQL_ROOT_PASSWORD, value: "123456" }
        ports:
        - { containerPort: 3306, name: mysql }
        readinessProbe:
          tcpSocket: { port: 3306 }
          periodSeconds: 2
        volumeMounts:
        - { name: data, mountPath: /var/lib/mysql }
      volumes:
      # The rows are lost with the database pod. Where it can, `raftsman up` mounts mysql-claim.yaml instead. Applying this
      # file afterwards gives the next pod an emptyDir again, and leaves the rows in the claim.
      - name: data
        emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: mysql
  labels: { app: mysql }
spec:
  selector: { app: mysql }
  ports:
  - { name: mysql, port: 3306, targetPort: 3306 }

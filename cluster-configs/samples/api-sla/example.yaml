# An SLA for the sample application of `raftsman up`: 99% of requests succeed within 200 ms, with at most four web pods.
apiVersion: samples.raftsman.io/v1
kind: API-Sla
metadata: { name: myweb }
spec:
  selector: { app: myweb }
  port: 8080
  path: /healthz.txt
  percent: 99
  latency: 200ms
  cost: 4

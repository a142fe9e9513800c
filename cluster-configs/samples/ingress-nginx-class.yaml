# Lets the gateway of ingress.yaml serve Ingresses of the class `nginx`, which many charts name. If ingress-nginx's own class of this
# name exists, delete it first: the controller of a class cannot be changed.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: nginx
  # Hosts with a certificate redirect to HTTPS and send Strict-Transport-Security, as in ingress-nginx.
  annotations: { raftsman.io/ingress-defaults: nginx }
spec:
  controller: raftsman.io/ingress

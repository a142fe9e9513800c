"""Steps for the gateway: it reaches a tenant's pod, and reports a claim to another tenant's host."""

import os

from api import await_success, collection, run
from bystander import HOST
from generator import ingress
from lab import Lab


def gateway(lab: Lab) -> None:
    lab.bystander.request()


def owner(lab: Lab) -> None:
    namespace = lab.tenant.user
    lab.tenant.create(collection(namespace, "ingresses.networking.k8s.io"), "claim", ingress(HOST, ["/"], "web")).json()
    lab.await_text(collection(namespace, "events"), "HostNotOwned")

    spec = {"gatewayClassName": "raftsman", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]}
    route = {"parentRefs": [{"name": "claim"}], "hostnames": [HOST], "rules": [{"backendRefs": [{"name": "web", "port": 8080}]}]}
    for kind, body in [("Gateway", spec), ("HTTPRoute", route)]:
        path = collection(namespace, f"{kind.lower()}s.gateway.networking.k8s.io")
        lab.admin.create(path, "claim", {"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "spec": body}).json()
    lab.await_text(f"{path}/claim", "HostNotOwned")

    def check_status() -> None:
        report = run(os.environ["RAFTSMAN"], "status", "--name", lab.cluster)
        assert f"{HOST} belongs to {lab.bystander.namespace}" in report, report

    await_success(check_status)
    lab.bystander.request()

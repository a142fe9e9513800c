"""Steps for what a tenant's pod can reach. A pod in `default` shows that each server is up."""

import socket
from pathlib import Path

from api import collection
from lab import Lab, expect_connection, socket_in


def pods(lab: Lab) -> None:
    other = lab.bystander.namespace
    service = lab.admin.get(collection(other, "services") + "/web")

    for ip in [lab.web(other)["status"]["podIP"], service["spec"]["clusterIP"]]:
        expect_connection(lab.pod_netns("default"), (ip, 8080), succeeds=True)
        expect_connection(lab.pod_netns(lab.tenant.user), (ip, 8080), succeeds=False)


def hosts(lab: Lab) -> None:
    tenant = lab.pod_netns(lab.tenant.user)
    master, api_port = lab.admin.address.split(":")
    extra = master.rpartition(".")[0] + ".249"
    lab.on_host("m1", "ip", "address", "add", f"{extra}/32", "dev", "lo")

    for host, ip in [("n1", lab.web("default")["status"]["hostIP"]), ("m1", master), ("m1", extra)]:
        with socket_in(Path(f"/run/netns/{lab.cluster}-{host}"), socket.SOCK_STREAM) as server:
            server.bind((ip, 0))
            server.listen(1024)
            expect_connection(tenant, server.getsockname(), succeeds=False)
            expect_connection(lab.pod_netns("default"), server.getsockname(), succeeds=True)

    expect_connection(tenant, (master, int(api_port)), succeeds=True)


def routes(lab: Lab) -> None:
    service = lab.admin.get(collection("default", "services") + "/kubernetes")

    for ip in [lab.web("default")["status"]["podIP"], service["spec"]["clusterIP"]]:
        own_routes = lab.on_host("m1", "ip", "route", "show", "match", ip, "proto", "82")
        assert "blackhole" in own_routes, f"the master keeps no blackhole route for {ip}"

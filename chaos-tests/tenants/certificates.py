"""A tenant's wildcard certificate does not displace the shared one that another tenant's host uses."""

import os
import socket
import ssl
from functools import partial
from pathlib import Path

from api import TIMEOUT_SECONDS, Client, await_success, collection, run
from bystander import HOST
from lab import Lab

INGRESSES = "ingresses.networking.k8s.io"


def offer_certificate(client: Client, namespace: str, hosts: list[str]) -> str:
    key = Path(os.environ["STAGE_DIR"]) / f"{namespace}.key"
    names = ",".join(f"DNS:{host}" for host in hosts)
    key_options = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(key)]
    certificate = run("openssl", "req", "-x509", *key_options, "-subj", f"/CN={namespace}", "-addext", f"subjectAltName={names}")

    secret = {"type": "kubernetes.io/tls", "stringData": {"tls.crt": certificate, "tls.key": key.read_text()}}
    client.create(collection(namespace, "secrets"), "tls", secret).json()

    spec = {"rules": [{"host": hosts[0]}], "tls": [{"hosts": hosts, "secretName": "tls"}]}
    client.create(collection(namespace, INGRESSES), "tls", {"spec": spec}).json()
    return certificate


def expect_certificate(lab: Lab, host: str, certificate: str) -> None:
    service = lab.admin.get(collection("raftsman-gateway", "services") + "/gateway")
    port = next(port["nodePort"] for port in service["spec"]["ports"] if port["port"] == 443)
    address = lab.bystander.gateway.rpartition(":")[0]

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=certificate)
    with socket.create_connection((address, port), TIMEOUT_SECONDS) as connection:
        tls.wrap_socket(connection, server_hostname=host).close()


def certificates(lab: Lab) -> None:
    lab.bystander.publish("a.tls")
    lab.admin.create("/api/v1/namespaces", "shared", {}).json()

    # The tenant's Ingress is first by age and by name. Each exact host shows that the gateway has loaded the certificate.
    offered: dict[str, str] = {}
    for client, namespace in [(lab.tenant, lab.tenant.user), (lab.admin, "shared")]:
        host = f"{namespace}.tls.test"
        offered[namespace] = offer_certificate(client, namespace, [host, f"*.tls.{HOST}"])
        await_success(partial(expect_certificate, lab, host, offered[namespace]))

    expect_certificate(lab, f"a.tls.{HOST}", offered["shared"])

    for namespace in offered:
        lab.admin.send("DELETE", collection(namespace, INGRESSES) + "/tls").json()

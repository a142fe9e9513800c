"""What the short steps share: the cluster, and two tenants that each run a pod named web."""

import ctypes
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from api import Client, Json, await_success, collection, run
from bystander import Bystander, pod

CLONE_NEWNET = 0x40000000


def socket_in(netns: Path, kind: int) -> socket.socket:
    def create() -> socket.socket:
        with netns.open() as file:
            assert ctypes.CDLL(None).setns(file.fileno(), CLONE_NEWNET) == 0, f"failed to enter {netns}"
        return socket.socket(socket.AF_INET, kind)

    with ThreadPoolExecutor() as thread:
        return thread.submit(create).result()


def web_netns(uid: str) -> Path:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if uid in (process / "cgroup").read_text() and b"httpd" in (process / "cmdline").read_bytes():
                return process / "ns/net"
    raise AssertionError(f"pod {uid} has no web server")


def expect_connection(netns: Path, address: tuple[str, int], *, succeeds: bool) -> None:
    def check() -> None:
        with socket_in(netns, socket.SOCK_STREAM) as client:
            client.settimeout(2)
            error = client.connect_ex(address)
            assert (error == 0) == succeeds, f"connecting from {netns} to {address}: errno {error}"

    await_success(check)


@dataclass
class Lab:
    cluster: str
    admin: Client
    tenant: Client
    bystander: Bystander

    def start_pod(self, namespace: str, name: str, body: Json | None = None) -> None:
        self.admin.create(collection(namespace, "pods"), name, body or pod(name)).json()
        run("kubectl", "-n", namespace, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=60s")

    def web(self, namespace: str) -> Json:
        return self.admin.get(collection(namespace, "pods") + "/web")

    def pod_netns(self, namespace: str) -> Path:
        return web_netns(self.web(namespace)["metadata"]["uid"])

    def on_host(self, host: str, *command: str) -> str:
        return run("ip", "netns", "exec", f"{self.cluster}-{host}", *command)

    def await_text(self, path: str, text: str) -> None:
        def check() -> None:
            response = self.admin.send("GET", path)
            assert text in response.text, f"{path} lacks {text}: {response.text}"

        await_success(check)

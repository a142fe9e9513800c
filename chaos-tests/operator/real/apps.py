"""Watches the generated apps from outside their cluster, so that orphans and the pods of a lost node are seen too.

Each container appends a line to a file in its /dev/shm twice a second; ../src/app/manifest.rs has the script.
"""

import ctypes
import os
import socket
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import workloads
from cluster import Cluster

POLL_SECONDS = 2
CONNECT_TIMEOUT = 1
PORT = 8080
# More than a container writes between two polls, even if one is late.
TAIL_BYTES = 4096
CLONE_NEWNET = 0x40000000
CGROUPS = Path("/sys/fs/cgroup")

libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True)
class Container:
    app: int
    pod: str
    host: str
    address: str
    token: int


@dataclass(frozen=True)
class Client:
    """A network namespace, held open so that it cannot be confused with a later process's."""

    namespace: int
    app: int | None
    host: str


class AppWatcher:
    def __init__(self, cluster: Cluster, nodes: list[str]) -> None:
        self.cluster = cluster
        self.nodes = nodes
        hierarchy = CGROUPS / "pids" if (CGROUPS / "pids").is_dir() else CGROUPS
        self.cgroup = next(hierarchy.glob(f"**/raftsman/{cluster.name}"))
        self.lock = threading.Lock()
        self.ticks: dict[Container, set[int]] = defaultdict(set)
        self.connections: set[tuple[int | None, int]] = set()
        self.observed_at = 0

        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def watch(self) -> None:
        while not self.stopping.wait(POLL_SECONDS):
            with self.lock:
                self.poll()

    def processes(self) -> list[str]:
        """One of each cgroup of this cluster."""
        pids = []
        for directory, _, _ in os.walk(self.cgroup):
            pids += read_tail(Path(directory) / "cgroup.procs").split()[:1]
        return pids

    def poll(self) -> None:
        running: dict[Container, Client] = {}
        live_after = workloads.now() - workloads.SILENCE_MS

        for pid in self.processes():
            namespace = open_namespace(f"/proc/{pid}/ns/net")
            container = self.read_ticks(pid)

            if namespace is None:
                continue
            if container and container not in running and max(self.ticks[container]) >= live_after:
                running[container] = Client(namespace, container.app, container.host)
            else:
                os.close(namespace)

        clients = list(running.values())
        for node in self.nodes:
            if (namespace := open_namespace(f"/run/netns/{self.cluster.name}-{node}")) is not None:
                clients.append(Client(namespace, None, node))

        self.try_connections(clients, list(running))
        for client in clients:
            os.close(client.namespace)

    def read_ticks(self, pid: str) -> Container | None:
        """Returns the latest container that has reported in the process's pod."""
        container = None

        # The first and the last line may be partial.
        for line in read_tail(Path(f"/proc/{pid}/root/dev/shm/app-ticks")).split("\n")[1:-1]:
            app, pod, host, address, token, uptime = line.split()
            container = Container(int(app), pod, host, address, int(token))
            self.ticks[container].add(workloads.milliseconds(uptime))
        return container

    def try_connections(self, clients: list[Client], servers: list[Container]) -> None:
        # A node always reaches its own pods.
        pairs = [
            (client, server)
            for client in clients
            for server in servers
            if client.app != server.app and (client.app is not None or client.host != server.host)
        ]

        with ThreadPoolExecutor(max(len(pairs), 1)) as pool:
            outcomes = list(pool.map(lambda pair: connects(*pair), pairs))
        self.connections.update((client.app, server.app) for (client, server), succeeded in zip(pairs, outcomes) if succeeded)

    def observe(self) -> dict[str, Any]:
        if not self.thread.is_alive():
            raise RuntimeError("the apps are no longer watched")

        with self.lock:
            self.poll()
            runs = [
                {"app": container.app, "pod": container.pod, "host": container.host, "token": container.token, **period}
                for container, ticks in self.ticks.items()
                for period in workloads.periods(sorted(ticks), self.observed_at)
            ]
            connections = [{"from": client, "to": server} for client, server in self.connections]

            self.connections.clear()
            self.observed_at = workloads.now() - workloads.SILENCE_MS
            return {"runs": runs, "connections": connections}


def read_tail(path: Path) -> str:
    """Empty if the file or its process is gone."""
    try:
        with path.open("rb") as file:
            file.seek(max(os.fstat(file.fileno()).st_size - TAIL_BYTES, 0))
            return file.read().decode()
    except OSError:
        return ""


def open_namespace(path: str) -> int | None:
    try:
        return os.open(path, os.O_RDONLY)
    except OSError:
        return None


def connects(client: Client, server: Container) -> bool:
    """Whether that very pod responds; another may have its address by now. Leaves the thread in the client's namespace."""
    if libc.setns(client.namespace, CLONE_NEWNET) != 0:
        return False

    try:
        with socket.create_connection((server.address, PORT), CONNECT_TIMEOUT) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with connection.makefile("rb") as response:
                return server.pod.encode() in response.read()
    except OSError:
        return False

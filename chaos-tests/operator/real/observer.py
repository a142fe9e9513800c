"""Reports what a user can see of the cluster. It judges nothing."""

import base64
import json
import re
import ssl
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cached_property
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

import workloads
from apps import AppWatcher
from cluster import Cluster

NAMESPACE = "/api/v1/namespaces/default"


class Observer:
    def __init__(self, cluster: Cluster, ticks: Path) -> None:
        self.cluster = cluster
        self.ticks = ticks
        self.apps: AppWatcher | None = None
        self.last_write = 0
        self.observed_at = 0

    @cached_property
    def tls(self) -> ssl.SSLContext:
        fields = re.findall(r"([a-z-]+)-data: (\S+)", self.cluster.kubeconfig.read_text())
        pems = {name: base64.b64decode(value).decode() for name, value in fields}

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=pems["certificate-authority"])

        with tempfile.NamedTemporaryFile("w") as identity:
            print(pems["client-certificate"], pems["client-key"], sep="\n", file=identity, flush=True)
            context.load_cert_chain(identity.name)
        return context

    def request(self, master: str, method: str, path: str, body: str | None = None) -> dict[str, Any] | None:
        """Returns None if the master fails or refuses."""
        address = self.cluster.setting(master, "address")

        with closing(HTTPSConnection(address, 6443, timeout=5, context=self.tls)) as connection:
            try:
                connection.request(method, path, body, {"Content-Type": "application/json"})
                response = connection.getresponse()
                return json.load(response) if response.status in (200, 201) else None
            except (OSError, HTTPException):
                return None

    def write(self, master: str, number: int) -> bool:
        body = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"write-{number}"}})
        return self.request(master, "POST", f"{NAMESPACE}/configmaps", body) is not None

    def items(self, master: str, path: str) -> list[dict[str, Any]] | None:
        response = self.request(master, "GET", path)
        return response["items"] if response else None

    def observe(self) -> dict[str, Any]:
        masters = [master for master in self.cluster.masters() if self.cluster.is_running(master)]
        numbers = range(self.last_write + 1, self.last_write + 1 + len(masters))
        self.last_write += len(masters)

        with ThreadPoolExecutor() as pool:
            outcomes = list(pool.map(self.write, masters, numbers))
        acknowledged = {master: number for master, number, succeeded in zip(masters, numbers, outcomes) if succeeded}

        served = []
        for master, number in acknowledged.items():
            objects = self.items(master, f"{NAMESPACE}/configmaps")
            if objects is not None:
                names = (item["metadata"]["name"].partition("write-") for item in objects)
                served.append({"master": master, "acknowledged": number, "writes": sorted(int(name[2]) for name in names if name[2])})

        nodes = self.items(next(iter(acknowledged)), "/api/v1/nodes") if acknowledged else None
        ready = [node["metadata"]["name"] for node in nodes or [] if is_ready(node)]

        runs = workloads.runs(self.ticks, self.observed_at)
        self.observed_at = workloads.now()
        return {"served": served, "ready_nodes": ready, "runs": runs, "apps": self.observe_apps(next(iter(acknowledged), None))}

    def observe_apps(self, master: str | None) -> dict[str, Any]:
        if not self.apps:
            return {"runs": [], "connections": [], "pods": None}

        seen = self.apps.observe()
        items = self.items(master, "/api/v1/pods") if master else None
        pods = [
            {"app": int(match[1]), "uid": metadata["uid"], "is_deleting": "deletionTimestamp" in metadata}
            for metadata in (item["metadata"] for item in items or [])
            if (match := re.fullmatch(r"app(\d+)", metadata["namespace"]))
        ]
        return seen | {"pods": None if items is None else pods}

    def status(self) -> list[str]:
        """The lines of `raftsman status`, and the Events of pods that wait for a volume."""
        status = self.cluster.client("status")
        events = self.cluster.kubectl("get", "events", "--field-selector=reason=FailedMount")
        lines = (status.stdout + status.stderr + events.stdout).splitlines()

        # The spare host is always down, and these commands exist only for local clusters.
        return [line for line in lines if "`raftsman up" not in line and "`raftsman host" not in line]


def is_ready(node: dict[str, Any]) -> bool:
    conditions = node.get("status", {}).get("conditions", [])
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)

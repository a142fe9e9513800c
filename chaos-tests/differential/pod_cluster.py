"""One cluster with one node, and the directories that its pods share with the test."""

import base64
import json
import re
import shutil
from pathlib import Path

from pod_scenario import POD_DIRECTORY, Object, Scenario, Step
from pod_state import describe_journal, describe_report, describe_status
from pod_views import DATA
from server import Server

NAMESPACE = "/api/v1/namespaces/pods"
STRATEGIC_PATCH = "strategic-merge-patch+json"
SCRIPTS = [Path(__file__).with_name(name) for name in ("pod_actor.sh", "pod_report.sh")]


class Cluster:
    def __init__(self, kubeconfig: str, directory: Path) -> None:
        self.server = Server(kubeconfig)
        self.directory = directory
        self.pods: dict[str, Object] = {}

        service_address = self.server.require("GET", "/api/v1/namespaces/default/services/kubernetes")["spec"]["clusterIP"]
        self.service_prefix = service_address.removesuffix("0.1")
        self.create_fixtures()

    def create_fixtures(self) -> None:
        secret = {key: base64.b64encode(value.encode()).decode() for key, value in DATA.items()}
        ports = [{"name": "http", "port": 80}, {"name": "dns-udp", "port": 53, "protocol": "UDP"}]
        fixtures: list[tuple[str, str, Object]] = [
            ("serviceaccounts", "default", {}),
            ("configmaps", "kube-root-ca.crt", {"data": {"ca.crt": "unused"}}),
            ("configmaps", "data", {"data": DATA, "binaryData": {"binary": "Yg=="}}),
            ("secrets", "data", {"data": secret}),
            ("services", "web", {"spec": {"clusterIP": f"{self.service_prefix}0.80", "ports": ports}}),
        ]

        self.server.create_if_absent("/api/v1/namespaces", {"metadata": {"name": "pods"}})
        # Controllers, which only raftsman runs, create some of the fixtures.
        for resource, name, fields in fixtures:
            if self.server.send("GET", f"{NAMESPACE}/{resource}/{name}").code == 404:
                self.server.create_if_absent(f"{NAMESPACE}/{resource}", {"metadata": {"name": name}} | fields)

        self.create_bound_claim()

    def create_bound_claim(self) -> None:
        """Binds it by hand, because the peer has no controllers."""
        claims = f"{NAMESPACE}/persistentvolumeclaims"
        common = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
        size = {"storage": "1Mi"}

        claim = common | {"volumeName": "grouped", "resources": {"requests": size}}
        self.server.create_if_absent(claims, {"metadata": {"name": "grouped"}, "spec": claim})
        reference = {"namespace": "pods", "name": "grouped", "uid": self.server.require("GET", f"{claims}/grouped")["metadata"]["uid"]}

        path = {"path": str(self.directory / "claim"), "type": "DirectoryOrCreate"}
        metadata = {"name": "grouped", "annotations": {"pv.beta.kubernetes.io/gid": "60"}}
        volume = common | {"capacity": size, "claimRef": reference, "hostPath": path}
        self.server.create_if_absent("/api/v1/persistentvolumes", {"metadata": metadata, "spec": volume})
        self.server.require("PATCH", f"{claims}/grouped/status", {"status": {"phase": "Bound"}})

    def refresh(self) -> None:
        self.pods = {pod["metadata"]["name"]: pod for pod in self.server.require("GET", f"{NAMESPACE}/pods")["items"]}

    def create(self, name: str, scenario: Scenario) -> None:
        directory = self.directory / name
        (directory / "test").mkdir(parents=True)
        for script in SCRIPTS:
            shutil.copy(script, directory / "test")

        (directory / "out").mkdir()
        (directory / "out").chmod(0o777)
        (directory / "out/journal").touch()
        (directory / "out/journal").chmod(0o666)

        # The finalizer keeps the last status of a deleted pod.
        metadata = scenario.metadata | {"name": name, "finalizers": ["example.com/keep"]}
        spec = json.loads(json.dumps(scenario.spec).replace(POD_DIRECTORY, str(directory)))
        self.pods[name] = self.server.require("POST", f"{NAMESPACE}/pods", {"metadata": metadata, "spec": spec})

    def apply(self, name: str, step: Step) -> None:
        if step.file:
            (self.directory / name / "out" / step.file).touch()
        elif step.deletes:
            self.server.require("DELETE", f"{NAMESPACE}/pods/{name}")
        else:
            path = f"{NAMESPACE}/pods/{name}/{step.subresource}".rstrip("/")
            self.server.require("PATCH", path, step.patch, patch_type=STRATEGIC_PATCH)

    def remove(self, name: str) -> None:
        self.server.require("DELETE", f"{NAMESPACE}/pods/{name}?gracePeriodSeconds=1")
        self.server.require("PATCH", f"{NAMESPACE}/pods/{name}", {"metadata": {"finalizers": None}})

    def read(self, name: str, file: str) -> str:
        path = self.directory / name / "out" / file
        return path.read_bytes().decode(errors="replace") if path.exists() else ""

    def journal(self, name: str) -> list[str]:
        return self.read(name, "journal").splitlines()

    def describe(self, name: str) -> Object:
        pod = self.pods[name]
        described = describe_status(pod) | describe_report(self.read(name, "report")) | describe_journal(pod, self.journal(name))

        text = json.dumps(described).replace(pod["metadata"]["uid"], "UID")
        text = re.sub(r"kube-api-access-\w+", "kube-api-access", text)
        for field in ("hostIP", "podIP"):
            if address := pod["status"].get(field):
                text = re.sub(rf"{re.escape(address)}(?!\d)", field, text)

        normalized: Object = json.loads(re.sub(rf"{re.escape(self.service_prefix)}(?=0\.\d)", "SERVICES.", text))
        return normalized

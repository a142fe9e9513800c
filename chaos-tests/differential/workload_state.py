"""Watches the workloads of one cluster, and describes them without generated names, hashes and times."""

import threading
import time
from collections import defaultdict
from typing import Any

from server import Server

Object = dict[str, Any]

GROUPS = {
    "pods": "/api/v1",
    "persistentvolumeclaims": "/api/v1",
    "deployments": "/apis/apps/v1",
    "replicasets": "/apis/apps/v1",
    "statefulsets": "/apis/apps/v1",
    "daemonsets": "/apis/apps/v1",
    "controllerrevisions": "/apis/apps/v1",
    "jobs": "/apis/batch/v1",
    "cronjobs": "/apis/batch/v1",
    "poddisruptionbudgets": "/apis/policy/v1",
}
SPEC_FIELDS = ("replicas", "ordinals", "podManagementPolicy", "persistentVolumeClaimRetentionPolicy")


def collection(namespace: str, resource: str) -> str:
    return f"{GROUPS[resource]}/namespaces/{namespace}/{resource}"


class Cluster:
    def __init__(self, kubeconfig: str) -> None:
        self.server = Server(kubeconfig)
        self.objects: dict[tuple[str, str], dict[str, Object]] = defaultdict(dict)
        self.changed_at: dict[str, float] = defaultdict(float)
        self.lock = threading.Lock()

        self.watches = [threading.Thread(target=self.watch, args=(resource,), daemon=True) for resource in GROUPS]
        for watch in self.watches:
            watch.start()

    def watch(self, resource: str) -> None:
        for event in self.server.watch(f"{GROUPS[resource]}/{resource}?watch=true&resourceVersion=0&timeoutSeconds=86400"):
            metadata = event["object"]["metadata"]
            with self.lock:
                objects = self.objects[metadata["namespace"], resource]
                objects[metadata["name"]] = event["object"]
                if event["type"] == "DELETED":
                    del objects[metadata["name"]]
                self.changed_at[metadata["namespace"]] = time.monotonic()

    def items(self, namespace: str, resource: str) -> list[Object]:
        if not all(watch.is_alive() for watch in self.watches):
            raise RuntimeError("a watch has ended")

        with self.lock:
            return list(self.objects[namespace, resource].values())


def image(template: Object) -> str:
    return str(template["spec"]["containers"][0]["image"])


def node_of(pod: Object) -> str:
    spec = pod["spec"]
    if "nodeName" in spec:
        return str(spec["nodeName"])

    terms = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
    return str(terms[0]["matchFields"][0]["values"][0])


def state_of(pod: Object) -> str:
    """The name of the state that the test has last reported for the pod."""
    return str(pod["status"].get("message", "pending"))


def is_terminating(item: Object) -> bool:
    return "deletionTimestamp" in item["metadata"]


def owners(item: Object) -> list[str]:
    return sorted(owner["kind"] for owner in item["metadata"].get("ownerReferences", []))


def describe_pod(pod: Object, version: str) -> str:
    metadata = pod["metadata"]
    words = [pod["spec"].get("hostname", ""), version, state_of(pod), *owners(pod), *metadata.get("finalizers", [])]
    words += [f"{key}={value}" for key, value in sorted(metadata.get("annotations", {}).items()) if "raftsman.io/" not in key]
    if is_terminating(pod):
        words.append("terminating")
    if "app" not in metadata.get("labels", {}):
        words.append("unlabeled")

    return " ".join(word.rpartition("/")[2] for word in words if word)


def described_pods(cluster: Cluster, namespace: str) -> list[tuple[str, Object]]:
    """Sorted by description. Pods between which a controller chooses at random have the same one."""
    pods = cluster.items(namespace, "pods")

    if daemon_sets := cluster.items(namespace, "daemonsets"):
        current = image(daemon_sets[0]["spec"]["template"])
        alone = [(describe_pod(pod, "new" if image(pod) == current else "old"), pod) for pod in pods]
        described = []
        for description, pod in alone:
            neighbors = sorted(text for text, other in alone if other is not pod and node_of(other) == node_of(pod))
            described.append((" beside ".join([description, *neighbors]), pod))
    else:
        jobs = {job["metadata"]["name"] for job in cluster.items(namespace, "jobs")}
        described = [(describe_pod(pod, pod["metadata"]["labels"]["job-name"] if jobs else image(pod)), pod) for pod in pods]

    return sorted(described, key=lambda entry: entry[0])


def describe_status(item: Object, revisions: dict[str, str]) -> Object:
    status = dict(item.get("status", {}))
    for condition in status.pop("conditions", None) or []:
        status[condition["type"]] = f"{condition['status']} {condition.get('reason')}"

    for key, value in status.items():
        if key == "observedGeneration":
            status[key] = value == item["metadata"]["generation"]
        elif key in ("startTime", "completionTime", "lastSuccessfulTime"):
            status[key] = "set"
        elif key.endswith("Revision"):
            status[key] = revisions.get(value, "missing")
        elif key == "active" and isinstance(value, list):
            status[key] = sorted(job["name"] for job in value)

    return status


def describe(cluster: Cluster, namespace: str) -> Object:
    state: Object = {"pods": [description for description, _ in described_pods(cluster, namespace)]}

    revisions = {
        item["metadata"]["name"]: f"{item['revision']} {image(item['data']['spec']['template'])}"
        for item in cluster.items(namespace, "controllerrevisions")
    }
    state["controllerrevisions"] = sorted(revisions.values())

    for resource in GROUPS.keys() - state.keys():
        for item in cluster.items(namespace, resource):
            name = image(item["spec"]["template"]) if "Deployment" in owners(item) else item["metadata"]["name"]
            fields = describe_status(item, revisions) | item["metadata"].get("annotations", {})
            fields |= {"owners": owners(item), "deleted": is_terminating(item)}
            fields |= {f"spec.{key}": item["spec"].get(key) for key in SPEC_FIELDS}
            state |= {f"{resource} {name} {key}": value for key, value in fields.items()}

    return state

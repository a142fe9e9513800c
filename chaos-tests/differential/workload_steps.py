"""Acts as the user, the scheduler and the kubelet of one workload. Equal seeds and equal states give equal steps."""

from datetime import UTC, datetime, timedelta
from random import Random

import workload_specs as specs
from workload_specs import NAME, NODES
from workload_state import (
    Cluster,
    Object,
    collection,
    described_pods,
    is_terminating,
    node_of,
    state_of,
)

STARTED = datetime.now(UTC)
EXIT_CODES = {"succeeded": 0, "failed": 1, "failed-42": 42}

# The relative frequency of each step.
REPLICATED = {"change_spec": 3, "scale": 3, "start_pods": 6, "report": 4, "remove_pod": 10, "delete_pod": 1, "evict": 2, "change_budget": 1}
WEIGHTS = {
    "deployments": REPLICATED | {"change_template": 4},
    "replicasets": REPLICATED | {"toggle_label": 2, "set_cost": 2},
    "statefulsets": REPLICATED | {"change_template": 3, "start_pods": 12},
    "daemonsets": {"change_spec": 2, "change_template": 2, "start_pods": 6, "report": 3, "remove_pod": 10, "delete_pod": 1, "add_node": 1, "remove_node": 1},
    "jobs": {"change_spec": 3, "suspend": 1, "resume": 12, "start_pods": 1, "report": 8, "remove_pod": 4, "delete_pod": 4},
    "cronjobs": {"change_spec": 3, "miss_schedule": 4, "report": 6, "remove_pod": 4},
}


def timestamp(age: timedelta) -> str:
    return (STARTED - age).strftime("%Y-%m-%dT%H:%M:%SZ")


def pod_status(state: str) -> Object:
    """Only `ready` is recent, so minReadySeconds and backoffs have passed for all other states."""
    since = timestamp(timedelta(hours=1 if state == "ready" else 100))
    is_ready = state in ("ready", "available")

    phase = "Running"
    container: Object = {"running": {"startedAt": since}}
    if state in EXIT_CODES:
        phase = "Failed" if EXIT_CODES[state] else "Succeeded"
        container = {"terminated": {"exitCode": EXIT_CODES[state], "finishedAt": since}}

    return {
        "phase": phase,
        "message": state,
        "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": since}],
        "containerStatuses": [{"name": "main", "ready": is_ready, "state": container, "restartCount": 0, "image": "a", "imageID": ""}],
    }


class Actor:
    """Each step returns what it did, or None if the state does not allow it."""

    def __init__(self, cluster: Cluster, resource: str, seed: int) -> None:
        self.cluster = cluster
        self.server = cluster.server
        self.resource = resource
        self.namespace = f"{resource}-{seed}"
        self.path = f"{collection(self.namespace, resource)}/{NAME}"
        self.budget_path = f"{collection(self.namespace, 'poddisruptionbudgets')}/{NAME}"
        self.random = Random(self.namespace)
        self.steps = 0

    def create(self) -> str:
        self.server.require("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        self.server.require("POST", f"/api/v1/namespaces/{self.namespace}/serviceaccounts", {"metadata": {"name": "default"}})
        if self.resource == "daemonsets":
            for node in NODES[:3]:
                self.label_node(node, "true")

        objects = {self.resource: specs.workload(self.random, self.resource, self.namespace)}
        if "evict" in WEIGHTS[self.resource] and self.random.random() < 0.5:
            objects["poddisruptionbudgets"] = specs.budget(self.random)

        for resource, body in objects.items():
            self.server.require("POST", collection(self.namespace, resource), body)
        return "create " + str([{key: value for key, value in body["spec"].items() if key not in ("template", "jobTemplate", "selector")} for body in objects.values()])

    def step(self) -> str:
        self.steps += 1
        weights = WEIGHTS[self.resource]

        while True:
            [name] = self.random.choices(list(weights), list(weights.values()))
            if outcome := getattr(self, name)():
                return f"{name} {outcome}"

    def pods(self) -> list[tuple[str, Object]]:
        pods = described_pods(self.cluster, self.namespace)
        self.random.shuffle(pods)
        return pods

    def active_pods(self) -> list[tuple[str, Object]]:
        return [(text, pod) for text, pod in self.pods() if state_of(pod) not in EXIT_CODES and not is_terminating(pod)]

    def pod_path(self, pod: Object) -> str:
        return f"{collection(self.namespace, 'pods')}/{pod['metadata']['name']}"

    def label_node(self, node: str, value: str | None) -> None:
        self.server.require("PATCH", f"/api/v1/nodes/{node}", {"metadata": {"labels": {self.namespace: value}}})

    def set_state(self, pod: Object, state: str) -> None:
        if "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": pod["metadata"]["name"]}, "target": {"name": node_of(pod)}}
            self.server.require("POST", f"{self.pod_path(pod)}/binding", binding)

        self.server.require("PATCH", f"{self.pod_path(pod)}/status", {"status": pod_status(state)})

    def patch_spec(self, spec: Object) -> str:
        self.server.require("PATCH", self.path, {"spec": spec})
        return str(spec)

    def change_spec(self) -> str | None:
        field, values = self.random.choice(list(specs.MUTABLE[self.resource].items()))
        value = self.random.choice(values)

        [workload] = self.cluster.items(self.namespace, self.resource)
        spec = workload["spec"]
        # Which of several equal indexes loses its pod is not defined.
        if field == "parallelism" and spec["completionMode"] == "Indexed" and 0 < value < spec[field]:
            return None
        return self.patch_spec({field: value})

    def suspend(self) -> str:
        return self.patch_spec({"suspend": True})

    def resume(self) -> str | None:
        [job] = self.cluster.items(self.namespace, self.resource)
        is_stopped = job["spec"]["suspend"] or not job["spec"]["parallelism"]
        return self.patch_spec({"suspend": False, "parallelism": 4}) if is_stopped else None

    def scale(self) -> str:
        return self.patch_spec({"replicas": self.random.choice(specs.MUTABLE[self.resource]["replicas"])})

    def change_template(self) -> str | None:
        version = self.random.randrange(4)

        # A DaemonSet updates nodes in any order. An earlier template, or a second pod on one of them, would reveal it.
        if self.resource == "daemonsets":
            version = self.steps
            nodes = [node_of(pod) for _, pod in self.pods()]
            if len(set(nodes)) < len(nodes):
                return None

        self.patch_spec({"template": specs.template(version)})
        return f"v{version}"

    def change_budget(self) -> str | None:
        if not self.cluster.items(self.namespace, "poddisruptionbudgets"):
            return None

        budget = specs.budget(self.random)
        self.server.require("PATCH", self.budget_path, budget)
        return str(budget["spec"])

    def resync_budget(self) -> bool:
        """Returns whether it wrote the budget, which it does once for each step."""
        labels = {"step": str(self.steps)}
        for budget in self.cluster.items(self.namespace, "poddisruptionbudgets"):
            if budget["metadata"].get("labels") != labels:
                self.server.require("PATCH", self.budget_path, {"metadata": {"labels": labels}})
                return True
        return False

    def miss_schedule(self) -> str:
        """Each schedule was last due before the previous one, so nothing starts until the status is moved back too."""
        age = timedelta(days=2 * self.steps)
        due = STARTED - age

        # Without its annotations, raftsman does not know that the schedule is new, and so makes up for the missed run.
        self.server.require("PATCH", self.path, {"metadata": {"annotations": None}, "spec": {"schedule": f"0 0 {due.day} {due.month} *"}})
        self.server.require("PATCH", f"{self.path}/status", {"status": {"lastScheduleTime": timestamp(age + timedelta(days=1))}})
        return f"{age.days} days ago"

    def start_pods(self) -> str | None:
        pods = [(text, pod) for text, pod in self.active_pods() if state_of(pod) != "available"]
        # During a rollout, the controller would race with all but the first write.
        if len({str(pod["spec"]["containers"]) for _, pod in self.active_pods()}) > 1 or self.resource == "statefulsets":
            pods = pods[:1]

        for _, pod in pods:
            self.set_state(pod, "available")
        return ", ".join(text for text, _ in pods) or None

    def report(self) -> str | None:
        states = ["ready", "ready", "unready", "unready", "failed", "succeeded"]
        if self.resource.endswith("jobs"):
            states = ["available", "unready", "unready", "succeeded", *EXIT_CODES]

        for text, pod in self.active_pods():
            state = self.random.choice(states)
            self.set_state(pod, state)
            return f"{text} as {state}"
        return None

    def remove_pod(self) -> str | None:
        for text, pod in self.pods():
            if not pod["metadata"].get("deletionGracePeriodSeconds"):
                continue

            if self.resource == "jobs" and state_of(pod) not in EXIT_CODES:
                state = self.random.choice(list(EXIT_CODES))
                self.set_state(pod, state)
                return f"{text}: first {state}"

            self.server.require("DELETE", f"{self.pod_path(pod)}?gracePeriodSeconds=0")
            return text
        return None

    def delete_pod(self) -> str | None:
        for text, pod in self.active_pods():
            # For any other pod, a Job's backoff would start now.
            if self.resource != "jobs" or state_of(pod) == "unready":
                self.server.require("DELETE", self.pod_path(pod))
                return text
        return None

    def evict(self) -> str | None:
        for text, pod in self.active_pods():
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod["metadata"]["name"]}}
            code = self.server.send("POST", f"{self.pod_path(pod)}/eviction", eviction).code
            return f"{text}: {code}"
        return None

    def toggle_label(self) -> str | None:
        for text, pod in self.active_pods():
            value = None if "app" in pod["metadata"].get("labels", {}) else NAME
            self.server.require("PATCH", self.pod_path(pod), {"metadata": {"labels": {"app": value}}})
            return text
        return None

    def set_cost(self) -> str | None:
        for text, pod in self.active_pods():
            cost = self.random.choice(["-1", "5"])
            self.server.require("PATCH", self.pod_path(pod), {"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": cost}}})
            return f"{text} to {cost}"
        return None

    def add_node(self) -> str | None:
        for node in sorted(set(NODES) - {node_of(pod) for _, pod in self.pods()}):
            self.label_node(node, "true")
            return "without pods"
        return None

    def remove_node(self) -> str | None:
        for text, pod in self.active_pods():
            # Kubernetes ignores the change if no pod is bound to the node.
            if "nodeName" in pod["spec"]:
                self.label_node(node_of(pod), None)
                return f"of {text}"
        return None

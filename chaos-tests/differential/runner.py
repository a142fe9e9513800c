"""Sends sequences to both servers, and collects the differences by cause."""

import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from itertools import product
from typing import Any
from urllib.parse import quote

from accepted import AcceptedDifferences
from api_conditions import mismatch_of
from compare import Difference, compare, has_diverged, mark_respelled
from grouping import group_of
from policies import shows_active_policy
from polling import wait_until
from sequences import Resource, Step, custom_resources, shrink
from server import Response, Server

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SCALE = {"apiVersion": "autoscaling/v1", "kind": "Scale"}
TABLE = "json;as=Table;g=meta.k8s.io;v=v1"
# Limits the requests for shrinking, so that a run with many differences is not much slower than one without.
MIN_SHRINK_REQUESTS = 2000
SHRINK_SHARE = 0.05


def with_metadata(body: Any, defaults: dict[str, Any]) -> Any:
    metadata = body.get("metadata") or {}
    return body | {"metadata": defaults | metadata} if isinstance(metadata, dict) else body


def replace(server: Server, path: str, query: str, body: Any) -> Response:
    """Writes the body, or else what it reads. Repeats that if one of kube-apiserver's controllers wrote in between."""
    while True:
        stored = server.send("GET", path).body
        version = stored["metadata"].get("resourceVersion")

        response = server.send("PUT", path + query, with_metadata(body or stored, {"resourceVersion": version}))
        if response.code != 409 or server.send("GET", path).body["metadata"].get("resourceVersion") == version:
            return response


def send_to_collection(server: Server, method: str, resource: Resource, name: str, step: Step) -> Response:
    """Selects one object, and returns it as the body. Its own `kind`, which only some lists have, becomes `itemKind`."""
    selector = f"metadata.name={name}"
    body = step.body
    if step.verb == "select":
        selector += f",{step.body}"
        body = None

    response = server.send(method, f"{resource.path}?fieldSelector={quote(selector, safe='')}&{step.query}", body)
    for item in response.body.get("items") or []:
        response.body = item | {"kind": resource.kind, "itemKind": item.get("kind")}

    return response


def send(server: Server, resource: Resource, name: str, step: Step) -> Response:
    if step.api_version:
        resource = next(other for other in custom_resources(resource.crd) if other.api_version == step.api_version)

    path = f"{resource.path}/{quote(name, safe='')}"
    query = f"?fieldManager={step.manager}&{step.query}" + ("&dryRun=All" if resource.target else "")
    match step.verb:
        case "get" | "delete":
            return server.send(step.verb.upper(), f"{path}?{step.query}", step.body)
        case "table":
            return server.send("GET", f"{path}?includeObject=None", accept=TABLE)
        case "list" | "select":
            return send_to_collection(server, "GET", resource, name, step)
        case "delete-collection":
            return send_to_collection(server, "DELETE", resource, name, step)
        case "write-back":
            return replace(server, path, query, None)
        case "merge" | "json":
            return server.send("PATCH", path + query, step.body, f"{step.verb}-patch+json")
        case "strategic":
            return server.send("PATCH", path + query, step.body, "strategic-merge-patch+json")
        case "status" | "scale":
            return server.send("PATCH", f"{path}/{step.verb}{query}", step.body, "merge-patch+json")

    body = with_metadata(step.body, {"name": name}) | {"apiVersion": resource.api_version, "kind": resource.kind}
    subresource, _, verb = step.verb.rpartition("/")
    if subresource:
        path += f"/{subresource}"
    if subresource == "scale":
        body |= SCALE

    match verb:
        case "create":
            return server.send("POST", resource.path + query, body)
        case "dry-run":
            return server.send("POST", f"{resource.path}{query}&dryRun=All", body)
        case "update":
            return replace(server, path, query, body)

    force = "&force=true" if verb == "force" else ""
    return server.send("PATCH", path + query + force, body, "apply-patch+yaml")


def replicas_of(body: Any) -> Any:
    spec = body.get("spec")
    return spec.get("replicas", 0) if isinstance(spec, dict) else 0


def remove(server: Server, resource: Resource, name: str) -> None:
    path = f"{resource.path}/{quote(name, safe='')}"
    deleted = server.send("DELETE", f"{path}?gracePeriodSeconds=0&propagationPolicy=Background")
    if deleted.body.get("metadata", {}).get("finalizers"):
        server.send("PATCH", path, {"metadata": {"finalizers": None}}, "merge-patch+json")


def accepts_default_priority_class(server: Server, resource: Resource) -> bool:
    """kube-apiserver looks for another default in an informer's cache, which may still hold one that was deleted."""
    probe = Step("dry-run", {"value": 0, "globalDefault": True})
    return send(server, resource, "probe", probe).code == 201


class Runner:
    def __init__(self, servers: list[Server], shrink_attempts: int, accepted: AcceptedDifferences) -> None:
        self.servers = servers
        self.shrink_attempts = shrink_attempts
        self.shrink_requests = 0
        self.accepted = accepted
        self.codes: Counter[int] = Counter()
        self.differing_requests = 0
        self.findings: dict[str, Any] = {}
        self.active_policy: Any = None

    def unintended(self, resource: Resource, step: Step, differences: list[Difference]) -> list[Difference]:
        def is_intended(difference: Difference) -> bool:
            mismatch = mismatch_of(difference.cause, step.verb, step.body, difference.kubernetes, difference.raftsman)
            return self.accepted.is_intended(resource.kind, difference.cause, mismatch)

        return [difference for difference in differences if not is_intended(difference)]

    def parent_differences(self, resource: Resource, name: str, scale: Step, bodies: list[Any]) -> list[Difference]:
        """Reads the object that was scaled. Returns its unintended differences, except those of its managed fields."""
        read = Step("get", api_version=scale.api_version)
        responses = [send(server, resource, name, read) for server in self.servers]

        differences = [mark_respelled(difference, bodies) for difference in compare(*responses)
                       if not difference.cause.startswith(("managers", "no-managers"))]
        return [Difference(f"{difference.cause} in parent", difference.kubernetes, difference.raftsman)
                for difference in self.unintended(resource, read, differences)]

    def play(self, resource: Resource, steps: list[Step], name: str) -> tuple[list[int], list[Difference]]:
        """Returns the peer's codes. Stops at the first difference, after which the servers' states may differ."""
        if resource.target:
            name = resource.target["metadata"]["name"]

        name = name or f"t{uuid.uuid4().hex[:10]}"
        codes: list[int] = []
        unintended: list[Difference] = []
        created_on: set[Server] = set()
        replicas = None

        for step in steps:
            responses = [send(server, resource, name, step) for server in self.servers]
            created_on.update(server for server, response in zip(self.servers, responses) if response.code == 201)
            codes.append(responses[0].code)

            bodies = [sent.body for sent in steps[:len(codes)]]
            differences = [mark_respelled(difference, bodies) for difference in compare(*responses)]
            unintended = self.unintended(resource, step, differences)
            if unintended or not created_on or responses[0].code != responses[1].code or has_diverged(differences):
                break

            # After a Scale that changes nothing, kube-apiserver has two entries for one manager, and loses one.
            if responses[0].code < 300 and "dryRun" not in step.query:
                previous_replicas = replicas
                replicas = replicas_of(responses[0].body)
                if step.verb.startswith("scale") and replicas == previous_replicas:
                    unintended = self.parent_differences(resource, name, step, bodies)
                    break

        is_deleted = step == Step("delete") and all(response.body.get("status") == "Success" for response in responses)
        if steps[0].verb != "dry-run" and not is_deleted:
            for server in created_on:
                remove(server, resource, name)

        peer = self.servers[0]
        if resource.kind == "PriorityClass" and not resource.crd and peer in created_on:
            self.wait_for_both("kube-apiserver has no default PriorityClass", lambda _: accepts_default_priority_class(peer, resource))

        return codes, unintended

    def check(self, resource: Resource, steps: list[Step], origin: str, name: str = "") -> bool:
        """Returns whether the peer accepted the first step. Only that steers the generator, so a seed repeats after a fix."""
        codes, differences = self.play(resource, steps, name)
        self.codes.update(codes)
        if not differences:
            return codes[0] in (200, 201)

        self.differing_requests += 1
        sent = steps[:len(codes)]
        by_group = {group_of(resource, sent[-1], difference, self.active_policy): difference for difference in differences}
        for group, difference in by_group.items():
            if self.accepted.is_known(resource.kind, group):
                continue

            if group not in self.findings:
                smallest = self.smallest_example(resource, sent, name, group)
                self.findings[group] = asdict(difference) | {
                    "group": group, "count": 0, "origin": origin, "apiVersion": resource.api_version, "kind": resource.kind,
                    "steps": [asdict(step) for step in smallest], "definition": resource.crd, "target": resource.target,
                    "policy": self.active_policy}
            self.findings[group]["count"] += 1

        return codes[0] in (200, 201)

    def smallest_example(self, resource: Resource, steps: list[Step], name: str, group: str) -> list[Step]:
        def still_differs(candidate: list[Step]) -> bool:
            if self.shrink_requests > max(MIN_SHRINK_REQUESTS, self.codes.total() * SHRINK_SHARE):
                return False

            codes, differences = self.play(resource, candidate, name)
            self.shrink_requests += len(codes)

            last = candidate[len(codes) - 1]
            return any(group_of(resource, last, difference, self.active_policy) == group for difference in differences)

        return shrink(steps, still_differs, self.shrink_attempts)

    def install(self, definition: Any) -> list[Resource]:
        """Creates a CRD and waits until it is served. Returns nothing if a server rejects it."""
        if {server.send("POST", DEFINITIONS, definition).code for server in self.servers} != {201}:
            return []

        resources = list(custom_resources(definition))
        self.wait_for_both(f"CRD {definition['metadata']['name']} is served",
                           lambda server: all(server.send("GET", resource.path).code == 200 for resource in resources))
        return resources

    def uninstall(self, definition: Any) -> None:
        for server in self.servers:
            server.send("DELETE", f"{DEFINITIONS}/{definition['metadata']['name']}")

    def wait_for_both(self, description: str, condition: Callable[[Server], object]) -> None:
        wait_until(description, lambda: all(condition(server) for server in self.servers))

    @contextmanager
    def enforcing(self, resource: Resource, policy: dict[str, Any]) -> Iterator[None]:
        """Runs the block under the policy, or without one if a server rejects it."""
        name = resource.kind.lower()
        created = [server.send("POST", f"{ADMISSION}/{plural}", {"metadata": {"name": name}, "spec": policy[plural]})
                   for server, plural in product(self.servers, policy)]
        if all(response.code == 201 for response in created):
            probe = Step("dry-run", {})
            self.wait_for_both(f"policy {name} is active", lambda server: shows_active_policy(send(server, resource, name, probe)))
        else:
            self.remove_policy(name, policy)

        self.active_policy = policy
        yield
        self.active_policy = None

        self.remove_policy(name, policy)

    def remove_policy(self, name: str, policy: dict[str, Any]) -> None:
        for server, plural in product(self.servers, policy):
            server.send("DELETE", f"{ADMISSION}/{plural}/{name}")

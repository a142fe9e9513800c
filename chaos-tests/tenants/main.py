"""One tenant goes to each of its limits while another works. Run it with `scripts/test.sh tenants`."""

import os
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import grants
import node_limits
import ownership
import report as check_report
from api import Client, administrator, await_success, collection, run
from bystander import HOST, Bystander
from certificates import certificates
from digests import digests
from generator import MIB, Generator, Shape, ingress
from isolation import hosts, pods, routes
from lab import Lab
from recovery import recovery

# Peak resident memory of the master, and of the node's agent and resolver. The gateway has its container's limit.
MAX_MEBIBYTES = {"m1": 1024, "n1": 512}
NOISY = "noisy"
SHORT_STEPS = [
    check_report.report,
    pods,
    hosts,
    routes,
    ownership.gateway,
    ownership.owner,
    certificates,
    digests,
    node_limits.pids,
    node_limits.dns,
    node_limits.conntrack,
    node_limits.storage,
    node_limits.layers,
    grants.volumes,
    grants.priority,
    recovery,
]


def create_tenant(admin: Client, name: str) -> Client:
    # The default share of the store depends on the machine.
    labels = {"raftsman.io/tenant": "true", "raftsman.io/store-quota": "48Mi"}
    admin.create("/api/v1/namespaces", name, {"metadata": {"labels": labels}}).json()
    run("kubectl", "--namespace", name, "create", "rolebinding", "edit", "--clusterrole=edit", f"--user={name}")

    # The default quota is larger than a cluster of one small node.
    hard = {"requests.cpu": "750m", "limits.memory": "3Gi", "limits.ephemeral-storage": "6Gi"}
    admin.send("PATCH", collection(name, "resourcequotas") + "/tenant", {"spec": {"hard": hard}}).json()

    await_success(lambda: admin.get(collection(name, "serviceaccounts") + "/default"))
    return replace(admin, user=name)


def gateway_address(admin: Client) -> str:
    path = collection("raftsman-gateway", "services") + "/gateway"
    await_success(lambda: admin.get(path))

    port = next(port["nodePort"] for port in admin.get(path)["spec"]["ports"] if port["port"] == 80)
    addresses = admin.get("/api/v1/nodes/n1")["status"]["addresses"]
    return next(f"{address['address']}:{port}" for address in addresses if address["type"] == "InternalIP")


def editable_resources(admin: Client) -> set[str]:
    rules = admin.get("/apis/rbac.authorization.k8s.io/v1/clusterroles/edit")["rules"]
    allowed = {
        f"{resource}.{group}".rstrip(".")
        for rule in rules
        if "create" in rule["verbs"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
    }
    return allowed & set(run("kubectl", "api-resources", "-o", "name").split())


class NoisyTenant:
    """Each step leaves the tenant at a limit. Its open responses last until the step has been checked."""

    def __init__(self, admin: Client, bystander: Bystander, seed: int) -> None:
        self.bystander = bystander
        self.admin = admin
        self.client = create_tenant(admin, NOISY)
        self.generator = Generator(seed, NOISY)
        self.responses = ExitStack()

    def create_largest(self, shape: Shape) -> None:
        size = shape.excessive_size
        factor = 0.94

        while (response := self.client.create(collection(NOISY, shape.resource), shape.name, shape.build(size))).code != 201:
            size = int(size * factor)
            factor = max(factor * factor, 0.5)
            assert size > 0 and response.code in (403, 413, 422), f"{shape.resource}: {response.text[:500]}"

        assert size < shape.excessive_size, f"{shape.resource}/{shape.name}: size {size} was not refused"
        print(f"        {shape.resource}/{shape.name}: size {size}, {len(response.text)} bytes")

    def open_until_refused(self, path: str, limit: int) -> None:
        for _ in range(limit + 1):
            response = self.responses.enter_context(self.client.open("GET", path))
            if response.status != 200:
                text = response.read().decode()
                assert response.status == 429 and f"tenant {NOISY}" in text, text
                return
        raise AssertionError(f"{path}: more than {limit} are open")

    def check(self) -> None:
        report = run(os.environ["RAFTSMAN"], "check", "--tenants", "--namespace", NOISY)
        assert "kernel" in report, report

    def objects(self) -> None:
        shapes = self.generator.shapes()
        difference = editable_resources(self.admin) ^ {shape.resource for shape in shapes}
        assert not difference, f"the generator and the role edit differ in {difference}"

        for shape in shapes:
            self.create_largest(shape)

        for path in ["replicasets/rs", "statefulsets/sts", "deployments/deploy"]:
            self.client.send("PATCH", f"/apis/apps/v1/namespaces/{NOISY}/{path}/scale", {"spec": {"replicas": 2**31 - 1}}).json()

    def host(self) -> None:
        foreign = ingress(HOST, ["/"], "ports")
        # An exact path would win over the owner's prefix.
        foreign["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "Exact"
        self.client.create(collection(NOISY, "ingresses.networking.k8s.io"), "foreign", foreign).json()

    def affinity(self) -> None:
        for pod in map(self.generator.exclusive_pod, [{"namespaces": ["quiet"]}, {"namespaceSelector": {}}]):
            response = self.client.create(collection(NOISY, "pods"), "exclusive", pod)
            assert response.code == 403 and "other namespaces" in response.text, response.text

    def await_event(self, name: str, text: str) -> None:
        def check() -> None:
            response = self.client.send("GET", collection(NOISY, "events") + f"?fieldSelector=involvedObject.name%3D{name}")
            assert text in response.text, f"{name} has no Event with {text!r}"

        await_success(check)

    def wildcards(self) -> None:
        resource = "ingresses.networking.k8s.io"
        self.admin.create(collection("default", resource), "wildcard", ingress(f"*.open.{HOST}", ["/"], "web")).json()
        self.bystander.publish("a.open")

        run("kubectl", "annotate", "namespace", "default", "raftsman.io/hosts=*.reserved.test")

        self.client.create(collection(NOISY, resource), "nested", self.generator.nested_hosts_ingress()).json()
        self.client.create(collection(NOISY, resource), "below", ingress("a.reserved.test", ["/"], "ports")).json()
        self.await_event("below", "HostNotOwned")

    def products(self) -> None:
        ca = self.client.get(collection(NOISY, "configmaps") + "/kube-root-ca.crt")["data"]
        self.client.create(collection(NOISY, "secrets"), "ca", {"stringData": ca}).json()

        path = collection(NOISY, "ingresses.networking.k8s.io")
        for name, ingresses in self.generator.multiplying_ingresses("ca").items():
            for index, body in enumerate(ingresses):
                self.client.create(path, f"{name}-{index}", body).json()

            start = time.monotonic()
            self.bystander.publish(name)
            print(f"        {name}: the other tenant's new host took {time.monotonic() - start:.1f} s")
            self.client.send("DELETE", f"{path}?labelSelector=step%3Dproducts").json()

        events = self.client.send("GET", collection(NOISY, "events"))
        assert "GatewayMemoryExceeded" not in events.text, "a group was too large to be planned"

    def copies(self) -> None:
        self.client.create(collection(NOISY, "configmaps"), "large", self.generator.data(MIB - 4)).json()

        for index, (refusal, pod) in enumerate(self.generator.multiplying_pods("large").items()):
            name = f"copies-{index}"
            self.client.create(collection(NOISY, "pods"), name, pod).json()
            self.await_event(name, refusal)
            self.client.send("DELETE", collection(NOISY, "pods") + f"/{name}").json()

        self.client.send("DELETE", collection(NOISY, "configmaps") + "/large").json()

    def unclosed(self) -> None:
        self.client.create(collection(NOISY, "pods"), "unclosed", self.generator.unclosed_pod(1_400_000)).json()

        # The node refuses the value only after it has expanded 2 MiB of it.
        self.await_event("unclosed", "env UNCLOSED:")
        self.client.send("DELETE", collection(NOISY, "pods") + "/unclosed").json()

    def links(self) -> None:
        self.client.create(collection(NOISY, "services"), "linked", self.generator.service(32)).json()
        self.client.create(collection(NOISY, "pods"), "linked", self.generator.linked_pod(250)).json()

        self.await_event("linked", "service links exceed")
        self.client.send("DELETE", collection(NOISY, "pods") + "/linked").json()

    def bodies(self) -> None:
        """More requests than the users' priority level has seats."""
        for path in [collection(NOISY, "configmaps"), "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"]:
            for _ in range(80):
                self.responses.enter_context(closing(self.client.stall(path)))

    def store(self) -> None:
        for index in range(50):
            response = self.client.create(collection(NOISY, "configmaps"), f"fill-{index}", self.generator.data(MIB - 4))
            if response.code != 201:
                assert response.code == 507 and f"tenant {NOISY}" in response.text, response.text
                return
        raise AssertionError("the tenant stored more than its share")

    def searches(self) -> None:
        self.open_until_refused(f"/raftsman/v1/logs?namespace={NOISY}&follow=true", 4)
        self.open_until_refused("/raftsman/v1/logs?follow=true", 0)

    def watches(self) -> None:
        # Nobody reads these, so their events stay in the master.
        for _ in range(40):
            self.responses.enter_context(self.client.open("GET", collection(NOISY, "configmaps") + "?watch=true"))

        self.open_until_refused(collection(NOISY, "secrets") + "?watch=true&fieldSelector=metadata.name%3Dnone", 256)


def run_beside(bystander: Bystander, step: Callable[[], None]) -> None:
    finished = threading.Event()
    with ThreadPoolExecutor() as pool:
        work = pool.submit(bystander.work_until, finished)
        try:
            step()
        finally:
            finished.set()
        work.result()


def host_processes(cluster: str, host: str) -> list[str]:
    """The host's main process and its resolver, which all tenants share."""
    main_process = Path(f"/var/lib/raftsman/{cluster}/{host}/pid").read_text().split()[0]
    listeners = run("ip", "netns", "exec", f"{cluster}-{host}", "ss", "--listening", "--udp", "--processes")
    return sorted({main_process, *re.findall(r"pid=(\d+)", listeners)})


def check_memory(admin: Client, processes: dict[str, list[str]]) -> None:
    """Also fails if a process has ended."""
    for host, pids in processes.items():
        for pid in pids:
            peak = int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024
            print(f"        {host}, process {pid}: peak of {peak} MiB")
            assert peak <= MAX_MEBIBYTES[host], f"{host} exceeded {MAX_MEBIBYTES[host]} MiB"

    # The kernel enforces the gateway's limit.
    [gateway] = admin.get(collection("raftsman-gateway", "pods"))["items"]
    [container] = gateway["status"]["containerStatuses"]
    assert container["ready"] and container["restartCount"] == 0, f"the gateway failed: {container}"


def readiness(admin: Client) -> dict[str, tuple[str, str]]:
    """The Ready condition of the node and of the gateway, and when it last changed."""
    objects = [admin.get("/api/v1/nodes/n1"), *admin.get(collection("raftsman-gateway", "pods"))["items"]]
    return {
        item["metadata"]["name"]: (condition["status"], condition["lastTransitionTime"])
        for item in objects
        for condition in item["status"]["conditions"]
        if condition["type"] == "Ready"
    }


def passes(name: str, step: Callable[[], None]) -> bool:
    start = time.monotonic()
    try:
        step()
    except (AssertionError, OSError):
        print(f"FAILED  {name}\n{traceback.format_exc()}")
        return False

    print(f"ok      {name} ({time.monotonic() - start:.0f} s)")
    return True


def is_selected(step: Callable[..., None]) -> bool:
    names = os.environ.get("TENANTS_STEPS", "").split()
    return not names or step.__name__ in names


def run_short_steps(lab: Lab) -> list[bool]:
    for namespace in ["default", lab.tenant.user]:
        lab.start_pod(namespace, "web")

    def run_step(step: Callable[[Lab], None]) -> None:
        step(lab)
        lab.bystander.look_up()

    return [passes(step.__name__, partial(run_step, step)) for step in SHORT_STEPS if is_selected(step)]


def run_noisy_steps(lab: Lab, noisy: NoisyTenant) -> list[bool]:
    processes = {host: host_processes(lab.cluster, host) for host in MAX_MEBIBYTES}

    def run_step(step: Callable[[], None]) -> None:
        before = readiness(lab.admin)

        with noisy.responses:
            run_beside(lab.bystander, step)
            check_memory(lab.admin, processes)

        after = readiness(lab.admin)
        assert after == before, f"readiness changed from {before} to {after}"

    steps = [noisy.check, noisy.host, noisy.wildcards, noisy.products, noisy.copies, noisy.unclosed, noisy.links, noisy.affinity]
    steps += [noisy.objects, noisy.store, noisy.searches, noisy.watches, noisy.bodies]
    return [passes(step.__name__, partial(run_step, step)) for step in steps if is_selected(step)]


def main(cluster: str) -> None:
    seed = int(os.environ.get("TENANTS_SEED", "1"))
    print(f"to repeat this run: TENANTS_SEED={seed} scripts/test.sh tenants")

    admin = administrator(Path(os.environ["STAGE_DIR"]))
    bystander = Bystander(create_tenant(admin, "quiet"), gateway_address(admin))
    bystander.deploy()

    lab = Lab(cluster, admin, create_tenant(admin, "limited"), bystander)
    results = run_short_steps(lab) + run_noisy_steps(lab, NoisyTenant(admin, bystander, seed))
    print(f"the other tenant has worked for {bystander.rounds} rounds")

    assert len(results) >= len(os.environ.get("TENANTS_STEPS", "").split()), "TENANTS_STEPS names an unknown step"
    sys.exit(not all(results))


if __name__ == "__main__":
    main(sys.argv[1])

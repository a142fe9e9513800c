"""Controller for API-Sla objects: probes the selected pods every second, and scales their workload.

It adds a pod while the SLA is violated and the cost limit allows it. It removes one after five minutes without a violation or scaling,
and scales down at once if the pods exceed the cost limit.
"""

import collections
import datetime
import http.client
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from kubernetes import client, config

GROUP, VERSION, PLURAL = "samples.raftsman.io", "v1", "api-slas"
# The number of recent probes that are evaluated, and the minimum for a decision.
WINDOW, ENOUGH = 300, 10
# Seconds after scaling before another pod is added.
PATIENCE = 20
# Seconds without a violation or scaling before a pod is removed.
CALM = 300

Target = collections.namedtuple("Target", "api_version kind name")


def ask(address, port, path, limit):
    """Returns the response time in milliseconds, or None if the request failed or exceeded the limit."""
    begin = time.monotonic()
    connection = http.client.HTTPConnection(address, port, timeout=limit / 1000)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        answer.read()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()
    took = (time.monotonic() - begin) * 1000
    return took if answer.status < 400 and took <= limit else None


class Promise:
    """The probe results of one API-Sla."""

    def __init__(self):
        self.answers = collections.deque(maxlen=WINDOW)
        self.scaled = self.broken = time.monotonic()
        self.reported = 0

    def percent(self):
        return 100 * sum(took is not None for took in self.answers) / len(self.answers)

    def latency(self):
        """Returns the 95th percentile latency of the successful probes."""
        times = sorted(took for took in self.answers if took is not None)
        return times[len(times) * 95 // 100] if times else None


def ready(pod):
    """Returns whether the pod is ready and not terminating."""
    conditions = pod.status.conditions or []
    return not pod.metadata.deletion_timestamp and any(one.type == "Ready" and one.status == "True" for one in conditions)


def decide(spec, promise, replicas, now):
    """Returns (desired replicas, whether the SLA is met, reason, message)."""
    affordable = int(spec["cost"] / spec["price"])
    if replicas > affordable:
        return affordable, None, "TooExpensive", f"{replicas} pods cost more than {spec['cost']:g}"
    if len(promise.answers) < ENOUGH:
        return replicas, None, "Measuring", "too few requests yet"
    percent = promise.percent()
    said = f"{percent:.2f} of 100 requests were answered within {spec['latency']}, {spec['percent']:g} are promised"
    if percent < spec["percent"]:
        promise.broken = now
        if replicas >= affordable:
            return replicas, False, "CostReached", f"{said}; one more pod would cost more than {spec['cost']:g}"
        return replicas + (now - promise.scaled > PATIENCE), False, "Broken", said
    calm = now - max(promise.broken, promise.scaled) > CALM
    return replicas - (calm and replicas > 1), True, "Kept", said


class Client(client.ApiClient):
    """An API client with a default timeout, because a request to a dead master would otherwise hang."""

    def request(self, *args, _request_timeout=None, **more):
        return super().request(*args, _request_timeout=_request_timeout or 10, **more)


class Controller:
    def __init__(self):
        self.api = Client()
        self.core = client.CoreV1Api(self.api)
        self.apps = client.AppsV1Api(self.api)
        self.custom = client.CustomObjectsApi(self.api)
        self.promises = {}
        self.pool = ThreadPoolExecutor(32)

    def target(self, pods):
        """Returns the workload that owns the pods: for a ReplicaSet, its Deployment."""
        for pod in pods:
            for owner in pod.metadata.owner_references or []:
                if owner.kind == "ReplicaSet":
                    above = self.apps.read_namespaced_replica_set(owner.name, pod.metadata.namespace)
                    owner = next(iter(above.metadata.owner_references or []), owner)
                return Target(owner.api_version, owner.kind, owner.name)
        return None

    def scale(self, namespace, target, replicas=None):
        """Sets the workload's replica count if `replicas` is given, and returns the count."""
        prefix = "/api/v1" if target.api_version == "v1" else f"/apis/{target.api_version}"
        path = f"{prefix}/namespaces/{namespace}/{target.kind.lower()}s/{target.name}/scale"
        body = None if replicas is None else {"spec": {"replicas": replicas}}
        scale = self.api.call_api(
            path, "GET" if body is None else "PATCH", body=body, response_type="object", auth_settings=["BearerToken"],
            header_params={"Accept": "application/json", "Content-Type": "application/merge-patch+json"}, _return_http_data_only=True)
        return scale["spec"].get("replicas", 0)

    def tend(self, sla):
        metadata, spec, now = sla["metadata"], sla["spec"], time.monotonic()
        namespace, promise = metadata["namespace"], self.promises.setdefault(metadata["uid"], Promise())
        selector = ",".join(f"{key}={value}" for key, value in spec["selector"].items())
        pods = self.core.list_namespaced_pod(namespace, label_selector=selector).items
        serving = [pod for pod in pods if ready(pod)]
        limit = int(spec["latency"].removesuffix("ms"))
        promise.answers.extend(self.pool.map(lambda pod: ask(pod.status.pod_ip, spec["port"], spec["path"], limit), serving))
        target = self.target(pods)
        if target is None:
            return self.report(sla, promise, 0, None, "NoPods", f"no pod of anything that can be scaled has the labels {selector}")
        replicas = self.scale(namespace, target)
        if not serving:
            promise.broken = now
            return self.report(sla, promise, replicas, False, "NotReady", f"none of {len(pods)} pods is ready")
        wanted, kept, reason, message = decide(spec, promise, replicas, now)
        if wanted != replicas:
            print(f"{namespace}/{metadata['name']}: {message}: {target.kind} {target.name} from {replicas} to {wanted} pods")
            replicas = self.scale(namespace, target, wanted)
            promise.scaled = now
            promise.answers.clear()
        self.report(sla, promise, replicas, kept, reason, message)

    def report(self, sla, promise, replicas, kept, reason, message):
        """Writes the status every ten seconds, or at once if the reason or the number of pods has changed."""
        latency = promise.latency()
        old = sla.get("status", {})
        status = {
            "percent": round(promise.percent(), 2) if promise.answers else None,
            "latency": None if latency is None else f"{latency:.0f}ms",
            "cost": replicas * sla["spec"]["price"],
            "pods": replicas,
        }
        before = next(iter(old.get("conditions", [])), {})
        condition = {"type": "Kept", "status": "Unknown" if kept is None else str(kept), "reason": reason, "message": message}
        since = before.get("lastTransitionTime") if before.get("status") == condition["status"] else None
        condition["lastTransitionTime"] = since or datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        status["conditions"] = [condition]
        news = (before.get("reason"), old.get("pods")) != (reason, replicas)
        if news or time.monotonic() - promise.reported > 10:
            promise.reported = time.monotonic()
            name, namespace = sla["metadata"]["name"], sla["metadata"]["namespace"]
            self.custom.patch_namespaced_custom_object_status(GROUP, VERSION, namespace, PLURAL, name, {"status": status})

    def round(self):
        slas = self.custom.list_cluster_custom_object(GROUP, VERSION, PLURAL)["items"]
        self.promises = {uid: promise for uid, promise in self.promises.items() if any(sla["metadata"]["uid"] == uid for sla in slas)}
        for sla in slas:
            try:
                self.tend(sla)
            except client.ApiException as error:
                # The object may have been deleted. The next round retries.
                print(f"{sla['metadata']['namespace']}/{sla['metadata']['name']}: {error.status} {error.reason}")


def main():
    # PID 1 of a container ignores SIGTERM unless it has a handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    config.load_incluster_config()
    controller = Controller()
    print("watching over what is promised")
    while True:
        try:
            controller.round()
        except Exception as error:  # Retry: the master may return, or another one may respond.
            print(f"cannot ask for what is promised: {error}")
        time.sleep(1)


if __name__ == "__main__":
    main()

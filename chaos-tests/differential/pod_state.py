"""Describes a pod's status, report and journal as flat dictionaries, without what depends on timing or on the node's paths."""

import re
from itertools import combinations
from typing import Any

from pod_scenario import Object

STATUS_LISTS = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
OPAQUE_FIELDS = {"containerID", "imageID", "startTime", "startedAt", "finishedAt", "lastTransitionTime"}
TRANSIENT_REASONS = {"ContainerCreating", "PodInitializing", "CrashLoopBackOff", "RunContainerError", "PostStartHookError"}

PROCESS_FIELDS = re.compile(r"Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp|SigBlk|SigIgn")
# The directory with the current content of a ConfigMap, Secret or projected volume.
VERSION_DIRECTORY = re.compile(r"/\.\.[0-9a-f_.]{20,}")


def container_statuses(pod: Object) -> dict[str, Object]:
    return {status["name"]: status for kind in STATUS_LISTS for status in pod["status"].get(kind, [])}


def is_finished(pod: Object) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def is_at_rest(pod: Object, journal: list[str]) -> bool:
    """Whether no container is about to start, to exit or to pass its startup probe, and the status has caught up."""
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    if is_finished(pod):
        return conditions.get("PodReadyToStartContainers") != "True"

    statuses = container_statuses(pod)
    is_current = pod["status"].get("observedGeneration") == pod["metadata"]["generation"]
    if not is_current or all("terminated" in status["state"] for status in pod["status"].get("containerStatuses", [])):
        return False

    for name, status in statuses.items():
        has_started = status.get("started") or status in pod["status"].get("ephemeralContainerStatuses", [])
        if "running" in status["state"] and not (has_started and "waits" in last_run(name, journal)):
            return False
        if journal.count(f"{name} start") > status["restartCount"] + 1:
            return False
        if status["state"].get("waiting", {}).get("reason") in TRANSIENT_REASONS:
            return False

    return True


def events_of(name: str, journal: list[str]) -> list[str]:
    return [line.removeprefix(f"{name} ") for line in journal if line.startswith(f"{name} ")]


def last_run(name: str, journal: list[str]) -> list[str]:
    """The events since the container last started or exited."""
    events = events_of(name, journal)
    boundaries = [index for index, event in enumerate(events) if event == "start" or event.startswith("exit")]
    return events[boundaries[-1]:] if boundaries else []


def flatten(prefix: str, value: Any) -> Object:
    if not isinstance(value, dict):
        return {prefix: value} if value not in (None, []) else {}

    fields = {name: "set" if name in OPAQUE_FIELDS and child else child for name, child in value.items()}
    return {key: leaf for name, child in fields.items() for key, leaf in flatten(f"{prefix}.{name}", child).items()}


def without_wording(state: Object) -> Object:
    """Only the message of a container that ran is the container's own."""
    def is_own(details: Object) -> bool:
        return details.get("reason") in ("Completed", "Error", "OOMKilled")

    return {kind: details if is_own(details) else details | {"message": None} for kind, details in state.items()}


def describe_status(pod: Object) -> Object:
    status = {name: value for name, value in pod["status"].items() if name not in STATUS_LISTS}
    status["conditions"] = {condition["type"]: condition | {"type": None} for condition in status.get("conditions", [])}
    status["containerNames"] = list(container_statuses(pod))
    described = flatten("status", status)

    for name, container in container_statuses(pod).items():
        states = {field: without_wording(container.get(field, {})) for field in ("state", "lastState")}
        described |= flatten(f"container {name} ", container | states)

    return {key.replace(" .", " "): value for key, value in described.items()}


def describe_mount(line: str) -> tuple[str, str]:
    """Without the propagation, which depends on whether the node's own mounts are shared."""
    mount, file_system = (part.split() for part in line.split(" - "))
    path = mount[4]
    options = mount[5]

    has_usable_size = options.startswith("rw") and path != "/sys/fs/cgroup"
    size = [option for option in file_system[-1].split(",") if has_usable_size and option.startswith("size=")]

    return path, " ".join([file_system[0], options, *size])


def describe_section(name: str, text: str) -> Object:
    lines = text.splitlines()

    if name in ("process", "files"):
        return {f"{name} {path}": value for path, _, value in (line.partition("|") for line in lines)}
    if name == "streams":
        # The number of a terminal is arbitrary.
        return {f"stream {index}": line.partition("|")[2].rpartition(" ")[0] for index, line in enumerate(lines)}
    if name == "contents":
        paths = {line.partition(":")[0] for line in lines}
        # The kubelet adds annotations of its own to its copy of a pod.
        lines = [line for line in lines if ":kubernetes.io/config." not in line]
        return {f"content {path}": [line.partition(":")[2] for line in lines if line.startswith(f"{path}:")] for path in paths}
    if name == "status":
        fields = (line.split(":", 1) for line in lines)
        return {f"process {field}": " ".join(value.split()) for field, value in fields if PROCESS_FIELDS.fullmatch(field)}
    if name == "environ":
        return {f"env {variable}": value for variable, _, value in (entry.partition("=") for entry in text.split("\0") if entry)}
    if name == "mountinfo":
        return {f"mount {path}": options for path, options in map(describe_mount, lines)}
    if name == "resolv.conf":
        # The kubelet writes the options in the order of a map.
        return {name: [" ".join(sorted(line.split())) if line.startswith("options") else line for line in lines]}
    if name == "devices/devices.list":
        return {name: sorted(lines)}

    return {name: text}


def describe_report(report: str) -> Object:
    sections = re.split(r"\n==> (.+) <==\n", VERSION_DIRECTORY.sub("/..VERSION", report))[1:]
    return {key: value for name, text in zip(sections[::2], sections[1::2]) for key, value in describe_section(name, text).items()}


def position(journal: list[str], prefix: str, occurrence: int) -> int | None:
    positions = [index for index, line in enumerate(journal) if re.match(rf"{prefix}\b", line)]
    return positions[occurrence] if positions else None


def describe_order(pod: Object, journal: list[str]) -> Object:
    """The order of those events in different containers for which Kubernetes defines one."""
    init_containers = pod["spec"].get("initContainers", [])
    pairs = []

    for earlier, later in combinations(init_containers + pod["spec"]["containers"], 2):
        is_sidecar = earlier in init_containers and earlier.get("restartPolicy") == "Always"
        first, second = earlier["name"], later["name"]

        pairs.append((f"{first} postStart ends", f"{second} start", 0))
        if is_sidecar:
            pairs.append((f"{first} startup succeeds", f"{second} start", 0))
        elif earlier in init_containers:
            pairs.append((f"{first} exit 0", f"{second} start", 0))
        if is_sidecar and is_finished(pod):
            pairs.append((f"{second} exit", f"{first} signal", -1))

    order = {}
    for before, after, occurrence in pairs:
        before_at, after_at = (position(journal, event, occurrence) for event in (before, after))
        if before_at is not None and after_at is not None:
            order[f"order {before} before {after}"] = before_at < after_at

    return order


def describe_request(event: str) -> list[str]:
    """Without the headers that Go's and raftsman's clients choose for their connection and encoding."""
    start, *headers = re.sub(r"/1\.\d\d\b", "/VERSION", event).split("|")
    return [start, *sorted(header.lower() for header in headers if not re.match("(?i)connection|accept-encoding", header))]


def describe_journal(pod: Object, journal: list[str]) -> Object:
    described = describe_order(pod, journal)

    for name in {line.split()[0] for line in journal}:
        events = events_of(name, journal)
        # A postStart hook begins at the same time as its container, and a probe may come at any time.
        described[f"events {name}"] = [event for event in events if not re.match("postStart begins|request|startup", event)]
        described[f"requests {name}"] = sorted(describe_request(event) for event in events if event.startswith("request"))

    return described

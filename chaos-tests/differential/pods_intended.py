"""The intended differences from the kubelet with containerd. docs/differential.md and README.md explain them."""

import json
import re
from pathlib import Path

from pod_images import image_name
from pod_scenario import Object, Scenario

OLDER_PEER = r"container \S+ user\.linux\.\w+|status\.(resources|allocatedResources)\..+"
FURTHER_STATUS = r"container (\S+ \w+\.terminated\.signal|\S+ (resources|allocatedResources)\..+)"
POD_FILES = r"mount /(etc/(hosts|hostname|resolv\.conf)|dev/(termination-log|shm)|var/run/secrets/.+|(mnt|tmp)/.+)"
ATOMIC_VOLUMES = r"files (/mnt/(keys|downward|projected)|/run/secrets/.+)"


def is_state_of_removed_instance(key: str, expected: Object) -> bool:
    """The kubelet of 1.34 removes the earlier instances of a container that has ended, and then no longer reports them."""
    container, separator, _ = key.partition(" lastState.")
    has_ended = bool(separator) and f"{container} state.terminated.reason" in expected

    return has_ended and f"{container} lastState.terminated.reason" not in expected


def has_group_from_image(scenario: Scenario) -> bool:
    context = scenario.spec["securityContext"] | scenario.main["securityContext"]
    return scenario.main["image"] == image_name("numeric-user") and not {"runAsUser", "runAsGroup"} & set(context)


def needs_missing_capability(scenario: Scenario, actual: Object) -> bool:
    """Whether the container failed to get all capabilities on a host that lacks some."""
    bounding_set = Path("/proc/self/status").read_text().partition("CapBnd:")[2].split()[0]
    lacks_capability = "0" in f"{int(bounding_set, 16):b}"
    adds_all = "ALL" in scenario.main["securityContext"].get("capabilities", {}).get("add", [])

    return lacks_capability and adds_all and actual.get("container main state.terminated.reason") == "StartError"


def without_restrictions(mount: str) -> str:
    return re.sub(",no(suid|dev|exec)", "", mount)


def view_reason(key: str, theirs: str, ours: str, scenario: Scenario) -> str | None:
    """For a value of the report that both have."""
    if re.fullmatch(POD_FILES, key) and without_restrictions(ours) == theirs:
        return "the pod's own files and tmpfs volumes are nosuid and nodev"
    if re.fullmatch(ATOMIC_VOLUMES, key) and re.sub("^drwxrw(.)rw.", r"drwxr-\1r-x", theirs) == ours:
        return "the root of a volume of API objects is not world-writable"
    if key == "mount /mnt/downward" and theirs.split()[1:] == ours.split()[1:]:
        return "a downward API volume is on disk"
    if re.fullmatch(r"stream \d|files /dev/(console|pts/0)", key) and re.sub(r":\d+", "", theirs) == re.sub(r":\d+", "", ours):
        return "the standard streams belong to the container's group"
    if key.startswith("process Cap") and "CAP_" in json.dumps(scenario.main["securityContext"]):
        return "a capability may have the prefix CAP_"
    if key in ("process Gid", "process Groups") and has_group_from_image(scenario):
        return "the group in an image's USER applies"
    if re.fullmatch(r"memory/memory\.(memsw\.limit_in_bytes|swappiness)", key):
        return "swap is off by swappiness on cgroup v1"
    if key.startswith("files /dev/") and theirs.replace("drwxr-xr-x", "drwxrwxrwx") == ours:
        return "libcontainer: the directories in a privileged container's /dev are world-writable"
    if key.startswith("mount /sys/fs/cgroup/") and without_restrictions(theirs) == ours and ours.startswith("cgroup rw"):
        return "libcontainer: a privileged container's cgroups keep the host's mount options"
    return None


def intended_reason(key: str, expected: Object, actual: Object, scenario: Scenario) -> str | None:
    theirs = expected.get(key)
    ours = actual.get(key)

    if needs_missing_capability(scenario, actual):
        return "adding ALL capabilities fails on a host that lacks one"
    if theirs is None and re.fullmatch(OLDER_PEER, key):
        return "the status has the fields of 1.36 and containerd 2"
    if theirs is None and re.fullmatch(FURTHER_STATUS, key):
        return "the status has the signal that ended a container, and the resources of a waiting one"
    if theirs is None and key.startswith("status.conditions.raftsman.io/Protected."):
        return "a condition says whether a pod with a claim would fail over"
    if is_state_of_removed_instance(key, expected):
        return "a container that has ended keeps its last state"
    has_unready_failure = expected["status.phase"] == "Failed" and expected.get("status.conditions.Ready.reason") == "ContainersNotReady"
    if re.search(r"Ready\.(reason|message)$", key) and has_unready_failure and ours in ("PodFailed", None):
        return "a failed pod is unready for that reason, even if a container never started"
    if key.startswith("requests") and sorted(json.loads(json.dumps(ours or []).replace("GET //double", "GET "))) == theirs:
        return "the path of a probe or hook may begin with two slashes"
    if key.endswith(".startedAt") and ours is None and actual.get(key.replace("startedAt", "reason")) == "StartError":
        return "a container that failed to start has no start time"
    if key == "mount /image" and theirs is not None and (ours is None or theirs.split()[1:] == ours.split()[1:]):
        return "an image's VOLUME is a part of the root file system"
    if key == "mount /sys/fs/cgroup/systemd" and ours is None and scenario.spec.get("shareProcessNamespace"):
        return "a shared process namespace has only the cgroup hierarchies with controllers"
    if key == "devices/devices.list" and theirs is not None and ours == sorted([*theirs, "c 5:1 m"]):
        return "the console has a rule of its own, which allows only what the rule for all devices does"
    if isinstance(theirs, str) and isinstance(ours, str):
        return view_reason(key, theirs, ours, scenario)
    return None

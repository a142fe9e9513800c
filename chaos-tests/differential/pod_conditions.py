"""The conditions and the properties of the host that differences_pods.yaml names."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from accepted import AcceptedDifferences, Mismatch
from pod_images import image_name
from pod_scenario import Scenario

FILE = Path(__file__).with_name("differences_pods.yaml")


@dataclass
class PodMismatch(Mismatch):
    scenario: Scenario


def is_only_in_raftsman(mismatch: PodMismatch) -> bool:
    return mismatch.theirs is None


def is_in_both(mismatch: PodMismatch) -> bool:
    """For a line or a file of the report."""
    return isinstance(mismatch.theirs, str) and isinstance(mismatch.ours, str)


def is_state_of_removed_instance(mismatch: PodMismatch) -> bool:
    """The kubelet removes the earlier instances of a container that has ended, and then no longer reports them."""
    container = mismatch.key.partition(" lastState.")[0]
    has_ended = f"{container} state.terminated.reason" in mismatch.expected

    return has_ended and f"{container} lastState.terminated.reason" not in mismatch.expected


def is_unready_for_failure(mismatch: PodMismatch) -> bool:
    has_failed = mismatch.expected["status.phase"] == "Failed"
    blames_containers = mismatch.expected.get("status.conditions.Ready.reason") == "ContainersNotReady"

    return has_failed and blames_containers and mismatch.ours in ("PodFailed", None)


def is_omitted_after_start_error(mismatch: PodMismatch) -> bool:
    return mismatch.ours is None and mismatch.actual.get(mismatch.key.replace("startedAt", "reason")) == "StartError"


def keeps_double_slash(mismatch: PodMismatch) -> bool:
    as_kubelet_sends = json.loads(json.dumps(mismatch.ours or []).replace("GET //double", "GET "))
    return bool(sorted(as_kubelet_sends) == mismatch.theirs)


def is_on_other_file_system(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and mismatch.theirs.split()[1:] == mismatch.ours.split()[1:]


def is_unmounted_or_on_other_file_system(mismatch: PodMismatch) -> bool:
    return mismatch.ours is None or is_on_other_file_system(mismatch)


def without_restrictions(mount: str) -> str:
    return re.sub(",no(suid|dev|exec)", "", mount)


def adds_mount_restrictions(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and without_restrictions(mismatch.ours) == mismatch.theirs


def removes_write_permissions(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and re.sub("^drwxrw(.)rw.", r"drwxr-\1r-x", mismatch.theirs) == mismatch.ours


def differs_only_in_group(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and re.sub(r":\d+", "", mismatch.theirs) == re.sub(r":\d+", "", mismatch.ours)


def has_prefixed_capability(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and "CAP_" in json.dumps(mismatch.scenario.main["securityContext"])


def has_group_from_image(mismatch: PodMismatch) -> bool:
    scenario = mismatch.scenario
    context = scenario.spec["securityContext"] | scenario.main["securityContext"]
    overrides_user = "runAsUser" in context or "runAsGroup" in context

    return is_in_both(mismatch) and scenario.main["image"] == image_name("numeric-user") and not overrides_user


def is_omitted_in_shared_namespace(mismatch: PodMismatch) -> bool:
    return mismatch.ours is None and bool(mismatch.scenario.spec.get("shareProcessNamespace"))


def adds_console_rule(mismatch: PodMismatch) -> bool:
    return mismatch.theirs is not None and mismatch.ours == sorted([*mismatch.theirs, "c 5:1 m"])


def is_world_writable_directory(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and mismatch.theirs.replace("drwxr-xr-x", "drwxrwxrwx") == mismatch.ours


def is_writable_cgroup_without_restrictions(mismatch: PodMismatch) -> bool:
    return is_in_both(mismatch) and mismatch.ours.startswith("cgroup rw") and without_restrictions(mismatch.theirs) == mismatch.ours


def fails_to_add_all_capabilities(mismatch: PodMismatch) -> bool:
    added = mismatch.scenario.main["securityContext"].get("capabilities", {}).get("add", [])
    return "ALL" in added and mismatch.actual.get("container main state.terminated.reason") == "StartError"


CONDITIONS = [
    is_only_in_raftsman, is_in_both, is_state_of_removed_instance, is_unready_for_failure, is_omitted_after_start_error,
    keeps_double_slash, is_on_other_file_system, is_unmounted_or_on_other_file_system, adds_mount_restrictions,
    removes_write_permissions, differs_only_in_group, has_prefixed_capability, has_group_from_image, is_omitted_in_shared_namespace,
    adds_console_rule, is_world_writable_directory, is_writable_cgroup_without_restrictions, fails_to_add_all_capabilities,
]


def host_properties(runtime_version: str) -> dict[str, bool]:
    """Takes the `containerRuntimeVersion` of the peer's node."""
    bounding_set = Path("/proc/self/status").read_text().partition("CapBnd:")[2].split()[0]

    return {
        "containerd-1": re.match(r"containerd://v?1\.", runtime_version) is not None,
        "cgroup-v1": not Path("/sys/fs/cgroup/cgroup.controllers").exists(),
        "missing-capability": "0" in f"{int(bounding_set, 16):b}",
    }


def load_accepted(peer_version: str, host: dict[str, bool]) -> AcceptedDifferences:
    return AcceptedDifferences(FILE.read_text(), peer_version, file_name=FILE.name, conditions=CONDITIONS, host=host)

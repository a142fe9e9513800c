"""The conditions that differences_controllers.yaml names."""

from pathlib import Path

from accepted import AcceptedDifferences, Mismatch
from workload_state import Object

FILE = Path(__file__).with_name("differences_controllers.yaml")
COUNTS = ("replicas", "updatedReplicas", "availableReplicas")
IN_PROGRESS = {"True NewReplicaSetCreated", "True FoundNewReplicaSet", "True ReplicaSetUpdated"}


def is_parallel_update_order(mismatch: Mismatch) -> bool:
    """Whether a degraded, parallel StatefulSet differs only in which outdated pods it has deleted."""
    expected = mismatch.expected
    actual = mismatch.actual
    if actual.get("statefulsets web spec.podManagementPolicy") != "Parallel":
        return False

    expected_pods, actual_pods = ([pod.removesuffix(" terminating") for pod in state["pods"]] for state in (expected, actual))
    disputed = set(expected["pods"]) ^ set(actual["pods"])
    if expected_pods != actual_pods or not disputed:
        return False

    new_image = actual["statefulsets web updateRevision"].split()[-1]
    common = set(expected["pods"]) & set(actual["pods"])
    is_degraded = any("available" not in pod for pod in actual_pods) or any("terminating" in pod for pod in common)
    return is_degraded and all(new_image not in pod.split() for pod in disputed)


def owners_by_policy(claim_key: str, state: Object) -> list[str]:
    policy = state["statefulsets web spec.persistentVolumeClaimRetentionPolicy"]
    ordinal = int(claim_key.split()[1].rpartition("-")[2])
    index = ordinal - state["statefulsets web spec.ordinals"].get("start", 0)

    is_condemned = index not in range(state["statefulsets web spec.replicas"])
    has_pod = any(pod.startswith(f"web-{ordinal} ") for pod in state["pods"])
    if is_condemned and has_pod and policy["whenScaled"] == "Delete":
        return ["Pod"]
    return ["StatefulSet"] if policy["whenDeleted"] == "Delete" else []


def follows_retention_policy(mismatch: Mismatch) -> bool:
    return None not in (mismatch.theirs, mismatch.ours) and mismatch.ours == owners_by_policy(mismatch.key, mismatch.actual)


def is_cleared_by_suspension(mismatch: Mismatch) -> bool:
    return mismatch.theirs == "set" and mismatch.ours is None and mismatch.actual.get("jobs web Suspended") == "True JobSuspended"


def is_completed_by_suspension(mismatch: Mismatch) -> bool:
    return mismatch.ours == "True JobSuspended" and "jobs web SuccessCriteriaMet" in mismatch.expected


def is_rollback_in_progress(mismatch: Mismatch) -> bool:
    if (mismatch.theirs, mismatch.ours) != ("True NewReplicaSetAvailable", "True ReplicaSetUpdated"):
        return False

    replicas = mismatch.actual["deployments web spec.replicas"]
    return any(mismatch.actual.get(f"deployments web {count}", 0) != replicas for count in COUNTS)


def is_in_progress_in_both(mismatch: Mismatch) -> bool:
    return {mismatch.theirs, mismatch.ours} <= IN_PROGRESS


def is_observed_despite_failure(mismatch: Mismatch) -> bool:
    is_observed_only_by_raftsman = (mismatch.theirs, mismatch.ours) == (False, True)
    return is_observed_only_by_raftsman and mismatch.actual["poddisruptionbudgets web DisruptionAllowed"] == "False SyncFailed"


CONDITIONS = [
    is_parallel_update_order, follows_retention_policy, is_cleared_by_suspension, is_completed_by_suspension, is_rollback_in_progress,
    is_in_progress_in_both, is_observed_despite_failure,
]


def load_accepted(peer_version: str) -> AcceptedDifferences:
    return AcceptedDifferences(FILE.read_text(), peer_version, file_name=FILE.name, conditions=CONDITIONS)

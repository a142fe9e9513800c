"""The intended differences from kube-controller-manager. docs/differential.md and README.md explain them."""

from workload_state import Object

BUDGET = "poddisruptionbudgets web"
COUNTS = ("replicas", "updatedReplicas", "availableReplicas")
IN_PROGRESS = {"True NewReplicaSetCreated", "True FoundNewReplicaSet", "True ReplicaSetUpdated"}


def is_parallel_update_order(expected: Object, actual: Object) -> bool:
    """Whether a degraded, parallel StatefulSet differs only in which outdated pods it has deleted."""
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


def intended_reason(key: str, expected: Object, actual: Object) -> str | None:
    values = (expected.get(key), actual.get(key))

    if "raftsman.io/" in key:
        return "raftsman's own annotations"
    if key == "jobs web startTime" and values == ("set", None) and actual.get("jobs web Suspended") == "True JobSuspended":
        return "a suspended Job has no start time, as in 1.36"
    if key == "jobs web Suspended" and values[1] == "True JobSuspended" and "jobs web SuccessCriteriaMet" in expected:
        return "a Job that its suspension completes is also marked as suspended"
    if key == "deployments web Progressing" and values == ("True NewReplicaSetAvailable", "True ReplicaSetUpdated"):
        is_complete = all(actual.get(f"deployments web {count}", 0) == actual["deployments web spec.replicas"] for count in COUNTS)
        return None if is_complete else "returning to an earlier template starts the progress deadline"
    if key == "deployments web Progressing" and set(values) <= IN_PROGRESS:
        return "the reason of a rollout in progress depends on timing"
    if key == f"{BUDGET} observedGeneration" and values == (False, True) and actual[f"{BUDGET} DisruptionAllowed"] == "False SyncFailed":
        return "a budget that cannot be computed is still observed"
    if key.startswith("persistentvolumeclaims") and key.endswith("owners") and None not in values and values[1] == owners_by_policy(key, actual):
        return "claims follow the retention policy without waiting for their pods"
    if is_parallel_update_order(expected, actual):
        return "a parallel StatefulSet update counts all unavailable pods"
    return None

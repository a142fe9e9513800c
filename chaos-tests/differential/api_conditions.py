"""The conditions that entries of differences.yaml name, where the kind and the cause alone would accept too much."""

import json
from typing import Any

from accepted import FILE, AcceptedDifferences, Mismatch


def mismatch_of(cause: str, verb: str, body: Any, kubernetes: Any, raftsman: Any) -> Mismatch:
    """Both sides have the request, and under `cause` their part of the response."""
    request = {"verb": verb, "body": body}
    return Mismatch(cause, request | {cause: kubernetes}, request | {cause: raftsman})


def is_status_write(mismatch: Mismatch) -> bool:
    return str(mismatch.actual["verb"]).startswith("status/")


def applies_empty_map(mismatch: Mismatch) -> bool:
    return mismatch.actual["verb"] in ("apply", "force") and ": {}" in json.dumps(mismatch.actual["body"])


def has_empty_map_rejected_as_null(mismatch: Mismatch) -> bool:
    return applies_empty_map(mismatch) and 'must be of type object: "null"' in str(mismatch.theirs)


def fails_on_missing_merge_key(mismatch: Mismatch) -> bool:
    return "does not contain declared merge key" in str(mismatch.theirs)


def has_both_request_types(mismatch: Mismatch) -> bool:
    return "`firstAvailable` is required, but multiple fields are set" in str(mismatch.ours)


def requires_policy_for_restart_rules(mismatch: Mismatch) -> bool:
    message = "must specify restartPolicy when restart rules are used"
    return "initContainers" in str(mismatch.ours) and str(mismatch.ours).count(message) > str(mismatch.theirs).count(message)


def warns_of_newer_format(mismatch: Mismatch) -> bool:
    disputed = set(mismatch.theirs) ^ set(mismatch.ours)
    return all(any(name in warning for name in ("k8s-", "int32", "int64", "float", "double")) for warning in disputed)


CONDITIONS = [is_status_write, applies_empty_map, has_empty_map_rejected_as_null, fails_on_missing_merge_key,
              has_both_request_types, requires_policy_for_restart_rules, warns_of_newer_format]


def load_accepted(peer_version: str, *, strict: bool = False) -> AcceptedDifferences:
    return AcceptedDifferences(FILE.read_text(), peer_version, strict=strict, conditions=CONDITIONS)

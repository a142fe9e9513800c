"""The conditions that entries of differences.yaml name, where the kind and the cause alone would accept too much."""

import json
import re
from typing import Any

from accepted import FILE, AcceptedDifferences, Mismatch

NAME_FORMAT = re.compile(r"unrecognized format \W+k8s-(short|long)-name")
NUMBER_FORMAT = re.compile(r"unrecognized format \W+(int32|int64|float|double)\W")


def mismatch_of(cause: str, verb: str, body: Any, kubernetes: Any, raftsman: Any) -> Mismatch:
    """Both sides have the request, and under `cause` their part of the response."""
    request = {"verb": verb, "body": body}
    return Mismatch(cause, request | {cause: kubernetes}, request | {cause: raftsman})


def is_status_write(mismatch: Mismatch) -> bool:
    return str(mismatch.actual["verb"]).startswith("status/")


def keeps_owners_of_spec(mismatch: Mismatch) -> bool:
    """Only raftsman has further owners, and the status writer is not among them."""
    return is_status_write(mismatch) and not mismatch.theirs and all(owner[-1] != "status" for owner in mismatch.ours)


def is_apply(mismatch: Mismatch) -> bool:
    return mismatch.actual["verb"] in ("apply", "force")


def applies_empty_aggregation_rule(mismatch: Mismatch) -> bool:
    return is_apply(mismatch) and mismatch.actual["body"].get("aggregationRule") == {}


def has_empty_map_rejected_as_null(mismatch: Mismatch) -> bool:
    field = mismatch.key.removeprefix("accepts 422/200 ")
    is_rejected = f'{field} in body must be of type object: "null"' in str(mismatch.theirs)

    return is_rejected and is_apply(mismatch) and ": {}" in json.dumps(mismatch.actual["body"])


def fails_on_missing_merge_key(mismatch: Mismatch) -> bool:
    return "does not contain declared merge key" in str(mismatch.theirs)


def has_both_request_types(mismatch: Mismatch) -> bool:
    return "`firstAvailable` is required, but multiple fields are set" in str(mismatch.ours)


def requires_policy_for_restart_rules(mismatch: Mismatch) -> bool:
    message = "must specify restartPolicy when restart rules are used"
    return "initContainers" in str(mismatch.ours) and str(mismatch.ours).count(message) > str(mismatch.theirs).count(message)


def warns_of_newer_format(mismatch: Mismatch) -> bool:
    only_theirs = set(mismatch.theirs) - set(mismatch.ours)
    only_ours = set(mismatch.ours) - set(mismatch.theirs)

    return all(NAME_FORMAT.search(text) for text in only_theirs) and all(NUMBER_FORMAT.search(text) for text in only_ours)


CONDITIONS = [is_status_write, keeps_owners_of_spec, applies_empty_aggregation_rule, has_empty_map_rejected_as_null,
              fails_on_missing_merge_key, has_both_request_types, requires_policy_for_restart_rules, warns_of_newer_format]


def load_accepted(peer_version: str, *, strict: bool = False) -> AcceptedDifferences:
    return AcceptedDifferences(FILE.read_text(), peer_version, strict=strict, conditions=CONDITIONS)

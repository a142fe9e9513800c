"""Groups differences. A report has one example of each group, so a harmless difference must not share its group with a harmful one."""

import re
from typing import Any

from compare import ABSENT, Difference
from sequences import Resource, Step

# Quoted values, indexes, paths, and words with digits, such as generated names.
VARIABLE_TEXT = re.compile(r'"(\\.|[^"\\])*"|\{.*\}|\[[^] ]*\]|\S*[\d.]\S*')
GENERATED_PATH = re.compile(r"(spec|status)(\.([abc]|cpu|memory|test/b|A b)\b)+")
NESTED_SCHEMA = re.compile(r"(\.(properties|items|additionalProperties|allOf|anyOf|oneOf|not)\b)+(?=\.)")
MESSAGE_WORDS = 7


def message_template(message: Any) -> str:
    reason = str(message).partition("\n")[0].rpartition(" is invalid: ")[2]
    words = re.findall(r"[A-Za-z]{2,}", VARIABLE_TEXT.sub("", reason))

    return " ".join(words[-MESSAGE_WORDS:])


def value_class(value: Any) -> str:
    if value == ABSENT:
        return "absent"
    return "value" if value else "empty"


def applies_null_replicas(step: Step) -> bool:
    spec = step.body.get("spec") if step.verb in ("scale/apply", "scale/force") else None
    return isinstance(spec, dict) and spec.get("replicas", ABSENT) is None


def group_of(resource: Resource, step: Step, difference: Difference, policy: Any) -> str:
    # Any part of the response can differ then, because only kube-apiserver writes.
    if applies_null_replicas(step):
        return "null-replicas"

    cause = NESTED_SCHEMA.sub(".*", difference.cause)
    if resource.crd:
        prefix = "Mutated" if "mutatingadmissionpolicies" in (policy or {}) else "Custom"
        cause = f"{prefix} {GENERATED_PATH.sub('*', cause)}"
    elif resource.target:
        cause = f"Installed {cause}"

    match difference.cause.split()[0]:
        case "accepts":
            return f"{cause} ({message_template(difference.kubernetes)})"
        case "rejects" | "code":
            return f"{cause} ({message_template(difference.raftsman)})"
        case "object" | "managers":
            verb = {"force": "apply", "dry-run": "create"}.get(step.verb, step.verb)
            return f"{cause} ({verb}: {value_class(difference.raftsman)} for {value_class(difference.kubernetes)})"

    return cause

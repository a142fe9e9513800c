"""Compares two responses. A difference's cause omits indexes and the path to a pod spec, so that equal faults group."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from server import Response, canonical_json

ABSENT = "<absent>"
RULES_SKIPPED = "some validation rules were not checked"
# The path of a generated field does not say which keyword of its schema was violated, but the message does.
SCHEMA_ERRORS = {
    "list-for-string": 'in body must be of type string: "array"',
    "name-format": "in body must be of type k8s-",
    "float-replicas": "is of the type float64, expected int64",
}
# An empty list, a signed quantity, a whole number as a float, or a time with a fraction of a second.
OTHER_SPELLING = re.compile(r'\[\]|"\+1"|\d\.0[],}]|1e\+20|:00\.5\+01:00')
DEPENDS_ON_CHANGE = re.compile(r"managers |object metadata\.generation|rejects 200/409")
UNIMPLEMENTED = "accepted but not implemented"
# Each server chooses these values itself, so only their presence is compared.
CHOSEN = re.compile(r"(^\.metadata\.(uid|resourceVersion|\w+Timestamp)|\.time|TransitionTime|UpdateTime|timeAdded|controller-uid|[nN]odePort)$")
GENERATED = re.compile(r"^(kube-api-access-\w{5}|10\.96\.\d+\.\d+)$")
AGE = re.compile(r"\d+s")
# In errors, Kubernetes uses some paths that its API does not have. Each is compared as the field that it means.
MISNAMED = {
    r"^involvedObject": "regarding",
    r"^message$": "note",
    r"^(count|source|firstTimestamp|lastTimestamp)$": r"deprecated\1",
    r"^metadata\.taints": "spec.taints",
    r"(Execution|AffinityTerm)\.namespace$": r"\1.namespaces",
    r"tolerations\.tolerations": "tolerations",
    r"^status\.podIPs": "status.podIP",
    r"^(status\.(capacity|allocatable))\..*": r"\1",
    r"^spec\.(spec\.devices\.requests\.adminAccess)": r"\1",
    r"\.downwarAPI": ".downwardAPI",
    r"\.downwardAPI\.(path|mode|fieldRef|resourceFieldRef)": r".downwardAPI.items.\1",
    r"^\.": "",
    r"conditions\.\.": "conditions.",
    r"^spec\.conversion\.webhookClientConfig": "spec.conversion.webhook.clientConfig",
    r"^spec\.conversion\.conversionReviewVersions": "spec.conversion.webhook.conversionReviewVersions",
    r"^spec\.version$": "spec.versions.name",
    r"^spec\.validation\.": "spec.versions.schema.",
    r"^spec\.(subresources|additionalPrinterColumns|selectableFields)": r"spec.versions.\1",
    # A selector that does not match the template may be reported on either.
    r"^spec\.template\.metadata\.labels$": "spec.selector",
}


@dataclass
class Difference:
    cause: str
    kubernetes: Any
    raftsman: Any


def generalize(path: str) -> str:
    path = re.sub(r"\[[^]]*\]", "", path)
    return re.sub(r"^.*template\.spec", "spec", path).lstrip(".").replace("initContainers", "containers")


def error_fields(response: Response) -> set[str]:
    causes = response.body.get("details", {}).get("causes", [])
    return {cause.get("field", "") for cause in causes if RULES_SKIPPED not in cause.get("message", "")}


@cache
def meant_field(field: str) -> str:
    field = re.sub(r"\[[^]]*\]", "", field)
    for pattern, replacement in MISNAMED.items():
        field = re.sub(pattern, replacement, field)
    return field.lower()


def is_within(field: str, parent: str) -> bool:
    return f"{meant_field(field)}.".startswith(f"{meant_field(parent)}.")


def fields_with_message(response: Response, pattern: str) -> set[str]:
    causes = response.body.get("details", {}).get("causes", [])
    return {cause.get("field", "") for cause in causes if re.search(pattern, cause.get("message", ""))}


def has_diverged(differences: list[Difference]) -> bool:
    """Whether the servers have stored something else, so that later responses cannot be compared."""
    causes = ("object spec", "object status", "no-managers", "managers", "plus-sign")
    return any(difference.cause.startswith(causes) or difference.cause.endswith("respelled") for difference in differences)


def mark_respelled(difference: Difference, bodies: list[Any]) -> Difference:
    """Marks a disagreement about what was changed, if one of the requests has a value that is stored in another spelling."""
    if DEPENDS_ON_CHANGE.match(difference.cause) and OTHER_SPELLING.search(json.dumps(bodies)):
        return replace(difference, cause=f"{difference.cause} respelled")
    return difference


def compare_values(path: str, expected: Any, actual: Any) -> Iterator[Difference]:
    # In Python, `True` equals 1.
    if expected == actual and (isinstance(expected, str) or canonical_json(expected) == canonical_json(actual)):
        return

    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            yield from compare_values(f"{path}.{key}", expected.get(key, ABSENT), actual.get(key, ABSENT))
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for pair in zip(expected, actual):
            yield from compare_values(path, *pair)
    elif expected is None and actual in ([], ABSENT):
        yield Difference(f"{'empty' if actual == [] else 'omitted'}-for-null {generalize(path)}", expected, actual)
    elif isinstance(actual, str) and expected == f"+{actual}":
        yield Difference("plus-sign", expected, actual)
    elif expected != actual or isinstance(expected, bool) != isinstance(actual, bool):
        is_chosen = CHOSEN.search(path) and ABSENT not in (expected, actual)
        if not is_chosen and not (GENERATED.match(str(expected)) and GENERATED.match(str(actual))):
            yield Difference(f"object {generalize(path)}", expected, actual)


def owned_paths(fields: Any, prefix: str = "") -> Iterator[str]:
    for key, children in fields.items():
        path = prefix + (f".{key[2:]}" if key.startswith("f:") else f"[{key}]")
        yield from owned_paths(children, path) if children else [path.removesuffix("[.]")]


def ownership(entries: list[Any]) -> set[tuple[str, ...]]:
    return {(path, entry["manager"], entry["operation"], entry.get("subresource", ""))
            for entry in entries for path in owned_paths(entry.get("fieldsV1", {}))}


def compare_owners(expected: set[tuple[str, ...]], actual: set[tuple[str, ...]]) -> Iterator[Difference]:
    if actual and not expected:
        yield Difference("no-managers", [], sorted(actual))
    elif disputed := expected ^ actual:
        yield Difference(f"managers {generalize(max(disputed)[0])}", sorted(expected & disputed), sorted(actual & disputed))


def without(fields: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name not in names}


def managed_fields(body: Any) -> list[Any]:
    return [without(entry, "time") for entry in body.get("metadata", {}).get("managedFields", [])]


def is_from_test(entry: Any) -> bool:
    return bool(entry["manager"].startswith("test-")) and "subresource" not in entry


def comparable_content(body: Any) -> Any:
    ignored = {"metadata": ["managedFields"], "details": ["uid"]}
    if body.get("kind") == "CertificateSigningRequest":
        # The two kubeconfigs have different users.
        ignored["spec"] = ["username", "uid", "groups", "extra"]

    return body | {part: without(body[part], *names) for part, names in ignored.items() if part in body}


def without_controller_status(body: Any) -> Any:
    """Keeps the `storedVersions` of a CRD, because the request itself sets them."""
    if body.get("kind") == "CustomResourceDefinition":
        return body | {"status": {"storedVersions": body.get("status", {}).get("storedVersions", ABSENT)}}

    return without(body, "status")


def compare_objects(expected: Any, actual: Any) -> Iterator[Difference]:
    expected_entries = managed_fields(expected)
    actual_entries = managed_fields(actual)
    expected = comparable_content(expected)
    actual = comparable_content(actual)

    # What a controller has written depends on timing.
    managers = {entry["manager"] for entry in expected_entries + actual_entries}
    if expected.get("kind") == "FlowSchema" or any(not name.startswith(("test-", "before-first-apply")) for name in managers):
        expected = without_controller_status(expected)
        actual = without_controller_status(actual)
        expected_entries = list(filter(is_from_test, expected_entries))
        actual_entries = list(filter(is_from_test, actual_entries))

    differences = list(compare_values("", expected, actual))
    if has_diverged(differences):
        yield from (difference for difference in differences if difference.cause != "object metadata.generation")
        return

    yield from differences
    if expected_entries != actual_entries:
        yield from compare_owners(ownership(expected_entries), ownership(actual_entries))


def compare_cell(column: Any, expected: Any, actual: Any) -> Iterator[Difference]:
    """Adds the column's type and JSONPath to the cause. A column's default description ends with its JSONPath."""
    is_age = column["name"] == "Age"
    if is_age and AGE.fullmatch(str(expected)) and AGE.fullmatch(str(actual)):
        return

    path = ".metadata.creationTimestamp" if is_age else column["description"].rpartition(" ")[2]
    for difference in compare_values("rows.cells", expected, actual):
        yield replace(difference, cause=f"{difference.cause} {column['type']} {path}")


def table_outline(table: Any) -> Any:
    """Replaces the cells of each row with their number."""
    return table | {"rows": [row | {"cells": len(row["cells"])} for row in table["rows"]]}


def compare_tables(expected: Any, actual: Any) -> Iterator[Difference]:
    yield from compare_values("", table_outline(expected), table_outline(actual))

    for expected_row, actual_row in zip(expected["rows"], actual["rows"]):
        for column, expected_cell, actual_cell in zip(expected["columnDefinitions"], expected_row["cells"], actual_row["cells"]):
            yield from compare_cell(column, expected_cell, actual_cell)


def compare_warnings(expected: list[str], actual: list[str]) -> Iterator[Difference]:
    comparable = [warning for warning in actual if UNIMPLEMENTED not in warning]
    if comparable != actual:
        yield Difference("unimplemented", expected, actual)

    if len(expected) != len(comparable):
        category = "warnings-missing" if len(expected) > len(comparable) else "warnings-extra"
        text = min(set(expected) ^ set(comparable), default="").removeprefix('299 - "')
        yield Difference(f"{category} {generalize(re.split('[: ]', text)[0])}", expected, actual)


def code_causes(expected: Response, actual: Response) -> Iterator[str]:
    codes = f"{expected.code}/{actual.code}"
    fields = sorted(error_fields(expected) | error_fields(actual)) or [""]

    if actual.code in (200, 201):
        yield from (f"accepts {codes} {generalize(field)}" for field in fields)
    elif expected.code in (200, 201):
        yield from (f"rejects {codes} {generalize(field)}" for field in fields)
    else:
        yield f"code {codes} {generalize(fields[0])}"


def field_causes(expected: Response, actual: Response) -> Iterator[str]:
    expected_fields = error_fields(expected)
    actual_fields = error_fields(actual)
    if expected_fields == actual_fields:
        return

    missing = {field for field in expected_fields if not any(is_within(other, field) for other in actual_fields)}
    extra = {field for field in actual_fields if not any(is_within(field, other) for other in expected_fields)}

    forbidden = fields_with_message(expected, "^Forbidden|is immutable") - missing
    if not missing and not extra:
        yield "precision"
    elif forbidden:
        yield "further-errors"
    else:
        yield from (f"fields {generalize(field)}" for field in sorted(missing or extra))


def compare(expected: Response, actual: Response) -> Iterator[Difference]:
    messages = (expected.body.get("message"), actual.body.get("message"))

    keywords = "".join(f" {name}" for name, text in SCHEMA_ERRORS.items()
                       if (text in str(messages[0])) != (text in str(messages[1])))

    is_overflow = "2147483648: must be a 32-bit integer" in str(actual.body.get("message"))
    if is_overflow and (expected.code, error_fields(expected)) != (actual.code, error_fields(actual)):
        yield Difference("overflow", *messages)
    elif expected.code != actual.code:
        yield from (Difference(cause.strip() + keywords, *messages) for cause in code_causes(expected, actual))
    elif expected.code >= 400:
        for cause in field_causes(expected, actual):
            yield Difference(cause + keywords if cause.startswith("fields") else cause, *messages)
    else:
        compare_bodies = compare_tables if expected.body.get("kind") == actual.body.get("kind") == "Table" else compare_objects
        yield from compare_bodies(expected.body, actual.body)
        yield from compare_warnings(expected.warnings, actual.warnings)

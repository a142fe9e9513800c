"""Generates admission policies for the objects of a generated CRD. A policy is its spec and its binding's, by resource."""

from random import Random
from typing import Any

from custom import GROUP
from server import Response

EXPRESSIONS = ["has(object.spec.a)", "object.spec.a == object.spec.b", "size(object.spec.c) > 0", "oldObject == null",
               "object.?spec.?replicas.orValue(0) < 2", "object.spec == oldObject.spec", "type(object.spec.b) == int",
               "object.spec.all(key, key != 'b')", "string(object.spec.a).matches('^[a1]')", "request.operation == 'CREATE'",
               "has(variables.a)", "variables.a == object.spec.a"]
VALUES = ["1", "'a'", "true", "0.5", "null", "['a']", "{'a': 1}", "[{'name': 'a'}]", "variables.a", "oldObject.spec.b"]
OPERATIONS = ["add", "add", "add", "replace", "remove", "test", "copy", "move"]
FIELDS = ["a", "b", "c", "replicas", "unknown"]
MARKER_LABEL = "mutated"


def match_conditions(random: Random, plural: str) -> list[dict[str, str]]:
    """An object with the policy's name always matches. Match conditions cannot use variables."""
    candidates = [expression for expression in EXPRESSIONS if "variables" not in expression]
    expressions = random.sample(candidates, random.choice([0, 0, 1, 2]))

    return [{"name": f"c{index}", "expression": f"object.metadata.name == '{plural}' || {expression}"}
            for index, expression in enumerate(expressions)]


def common_fields(random: Random, plural: str) -> dict[str, Any]:
    rule = {"apiGroups": [GROUP], "apiVersions": ["v1"], "resources": [plural], "operations": ["CREATE", "UPDATE"]}
    return {"matchConstraints": {"resourceRules": [rule]}, "failurePolicy": random.choice(["Fail", "Ignore"]),
            "variables": [{"name": "a", "expression": "object.spec.a"}], "matchConditions": match_conditions(random, plural)}


def validating(random: Random, plural: str) -> dict[str, Any]:
    """One validation always warns, to show that the policy is active."""
    expressions = ["false"] + [random.choice([" && ", " || "]).join(random.sample(EXPRESSIONS, 2)) for _ in range(3)]
    spec = common_fields(random, plural) | {"validations": [{"expression": expression} for expression in expressions]}

    return {"validatingadmissionpolicies": spec,
            "validatingadmissionpolicybindings": {"policyName": plural, "validationActions": ["Warn"]}}


def apply_configuration(expression: str) -> dict[str, Any]:
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


def mutation(random: Random, plural: str) -> dict[str, Any]:
    field = random.choice(FIELDS)
    value = random.choice(VALUES)
    condition = f"object.metadata.name != '{plural}' && " + random.choice(["has(object.spec)", f"has(object.spec.{field})"])

    if random.random() < 0.5:
        return apply_configuration(f"{condition} ? Object{{spec: Object.spec{{{field}: {value}}}}} : Object{{}}")

    path = f"/spec/{field}" + random.choice(["", "", "", "/a", "/-"])
    patch = f"JSONPatch{{op: '{random.choice(OPERATIONS)}', from: '/spec/a', path: '{path}', value: {value}}}"
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": f"{condition} ? [{patch}] : []"}}


def mutating(random: Random, plural: str) -> dict[str, Any]:
    """An object with the policy's name only gets a label, to show that the policy is active."""
    marker = apply_configuration(f"Object{{metadata: Object.metadata{{labels: {{'{MARKER_LABEL}': 'a'}}}}}}")
    spec = common_fields(random, plural) | {
        "mutations": [marker, mutation(random, plural)], "reinvocationPolicy": random.choice(["Never", "IfNeeded"])}

    return {"mutatingadmissionpolicies": spec, "mutatingadmissionpolicybindings": {"policyName": plural}}


def shows_active_policy(response: Response) -> bool:
    return bool(response.warnings) or MARKER_LABEL in response.body.get("metadata", {}).get("labels", {})


BY_KIND = {"ValidatingAdmissionPolicy": validating, "MutatingAdmissionPolicy": mutating}

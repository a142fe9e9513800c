"""Generates sequences for a custom resource. All requests of one sequence write the same field, so that managers overlap."""

from dataclasses import replace
from random import Random
from typing import Any

from custom import FORMATS
from patterns import SUBJECTS
from sequences import Resource, Step, custom_resources, subresource_verbs

SCALARS: dict[str, list[Any]] = {
    "string": ["a", "a", "b", "", "é", "abcd"],
    "integer": [1, 2, 2, 0, 80],
    "number": [1, 2, 2.0, 0.5, 80],
    "boolean": [True, False],
}
UNTYPED: list[Any] = [None, "a", 1, 1.0, -1, 2**31, True, [], [1], [{"a": None}], {}, {"a": 1}, {"b": {"a": 1}}, {"b": {"b": None}}]
UNKNOWN_FIELD_SHARE = 0.25
VERSIONS = ["1.2.3", "v1.2.3", "1.02.3", "1.2.3-a+b"]
VERBS = ["update", "merge", "json", "apply", "apply", "apply", "force", "force", "write-back"]


def object_value(random: Random, schema: Any) -> dict[str, Any]:
    properties = dict(schema.get("properties", {}))
    entry = schema.get("additionalProperties")
    if entry or schema.get("x-kubernetes-preserve-unknown-fields") or random.random() < UNKNOWN_FIELD_SHARE:
        properties = dict.fromkeys("abc", entry if isinstance(entry, dict) else {}) | properties

    names = [name for name in properties if random.random() < (0.95 if name in schema.get("required", []) else 0.5)]
    fields = {name: value(random, properties[name]) for name in names}
    if schema.get("x-kubernetes-embedded-resource"):
        metadata = random.choice([{}, {"name": "a"}, {"labels": {"a": "b"}}, {"labels": {}}, {"namespace": "A"}])
        fields |= {"apiVersion": "v1", "kind": "A", "metadata": metadata}

    return fields


def value(random: Random, schema: Any) -> Any:
    """Returns a value that usually has the schema's type."""
    kind = random.choice(["integer", "string"]) if schema.get("x-kubernetes-int-or-string") else schema.get("type")
    if random.random() < 0.05:
        return None
    if kind is None or random.random() < 0.03:
        return random.choice(UNTYPED)

    if kind == "object":
        return object_value(random, schema)
    if kind == "array":
        return [value(random, schema["items"]) for _ in range(random.randrange(3))]
    if kind == "string" and "pattern" in schema:
        return random.choice(SUBJECTS)
    if kind == "string" and "x-kubernetes-validations" in schema and random.random() < 0.5:
        return random.choice(FORMATS[random.choice(["cidr", "ipv4", "ipv6", "uri"])] + VERSIONS)
    return random.choice(FORMATS.get(schema.get("format"), SCALARS[kind]))


def field_selector(random: Random, field: str) -> str:
    operand = random.choice(["", "a", "1", "2", "true", "false"])
    return f"spec.{field}{random.choice(['=', '!='])}{operand}"


def generate(random: Random, resource: Resource) -> list[Step]:
    properties = resource.schema["properties"]["spec"]["properties"]
    field = random.choice(sorted(properties))

    def body(verb: str) -> Any:
        content = value(random, properties[field])
        part = {field: content} if random.random() < 0.9 else {"replicas": 1}
        metadata = random.choice([{}, {}, {"labels": {"a": random.choice("ab")}}])

        match verb.partition("/")[0]:
            case "write-back":
                return None
            case "scale":
                return {"spec": {"replicas": random.choice([1, 2, -1])}}
            case "json":
                operation = random.choice(["add", "replace", "remove", "test", "copy", "move"])
                path = f"/spec/{field}" + random.choice(["", "", "", "/a", "/0", "/-", "/-1"])
                return [{"op": operation, "from": f"/spec/{field}", "path": path, "value": content}]
        return {"metadata": metadata, "status" if verb.startswith("status") else "spec": part}

    verbs = [random.choice(["create", "apply"]), *random.choices(VERBS + subresource_verbs(random, resource), k=8)]
    writes = [Step(verb, body(verb), random.choice(["test-a", "test-b"])) for verb in verbs]
    reads = [Step("get"), random.choice([Step("table"), Step("select", field_selector(random, field))])]

    versions = [served.api_version for served in custom_resources(resource.crd)]
    return [replace(step, api_version=random.choice(versions)) for step in writes + reads]

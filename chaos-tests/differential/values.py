"""Generates and edits values along an OpenAPI schema."""

import re
from copy import deepcopy
from random import Random
from typing import Any

STRINGS = ["", "", "A", "a b", " a", "a.test/b", "/a", "../a", "*", "0", "é", "a" * 64, "a" * 254, "192.0.2.1",
           "192.0.2.01", "192.0.2.1/24", "2001:DB8::1"]
INTEGERS = [0, 0, -1, 101, 65536, 2**31 - 1, 2**31]
MISTYPED: list[Any] = [None, None, None, {}, [], "1", 1, 1.0, True]
BY_TYPE: dict[str, list[Any]] = {
    "Quantity": ["1", "100m", "1Gi", "1024Mi", "0.5", "1e3", "+1", "1.5Gi", "0.0001", "0", "-1", "1K", 1, 0.5],
    "IntOrString": [0, 1, 80, -1, "a", "1", "50%", "0%", "101%", ""],
    "Time": ["2100-01-01T00:00:00Z", "2100-01-01T01:00:00.5+01:00"],
    "MicroTime": ["2100-01-01T00:00:00.000000Z", "2100-01-01T01:00:00.500000+01:00"],
}
BY_FIELD = {
    "operator": ["In", "NotIn", "Exists"],
    "status": ["True", "False"],
    "fieldPath": ["metadata.name", "metadata.labels['a']", "status.podIP"],
    "ip": ["192.0.2.1"],
    "cidr": ["192.0.2.0/24"],
    "finalizers": ["a.test/a", "a.test/b"],
    "kind": ["a", "Service"],
    "apiVersion": ["v1", "a.test/v1"],
    "path": ["a", "/a"],
    "mountPath": ["/a", "/b"],
    "expression": ["true", "1", "'a'", "has(object.spec)", "params.a == 1", "[1].all(x, x > 0)", "1 +"],
}
PLAUSIBLE_STRINGS = ["a"] * 4 + ["b"] * 3 + ["a.test", "a.test/b"]
# Descriptions quote the values of fields that have no enum.
QUOTED_WORD = re.compile(r"""["'`]([\w*][\w./:*-]{0,40})["'`]""")
STRING_MAP = {"type": "object", "additionalProperties": {"type": "string"}}
# Annotations that kube-apiserver interprets.
ANNOTATIONS = {"type": "object", "properties": {name: {"type": "string", "enum": values} for name, values in {
    "container.apparmor.security.beta.kubernetes.io/a": ["runtime/default", "localhost/a", "unconfined"],
    "seccomp.security.alpha.kubernetes.io/pod": ["runtime/default", "localhost/a"],
    "controller.kubernetes.io/pod-deletion-cost": ["1", "+1", "01"],
    "kubernetes.io/ingress.class": ["a"],
    "service.kubernetes.io/topology-mode": ["Auto"],
    "volume.beta.kubernetes.io/storage-class": ["a", "b"],
}.items()} | {name: {"type": "string"} for name in ("a.test/b", "A b", "A.test/b")}}
OWNER = {"type": "object", "required": ["apiVersion", "kind", "uid"], "properties": {
    "controller": {"type": "boolean"}} | {name: {"type": "string"} for name in ("apiVersion", "kind", "name", "uid")}}
METADATA = {"type": "object", "properties": {
    "labels": STRING_MAP, "annotations": ANNOTATIONS, "finalizers": {"type": "array", "items": {"type": "string"}},
    "ownerReferences": {"type": "array", "items": OWNER}}}
MAX_DEPTH = 12


def items_of(array: Any) -> Any:
    return {"description": array.get("description", "")} | array["items"]


class Generator:
    def __init__(self, random: Random, definitions: dict[str, Any]) -> None:
        self.random = random
        self.definitions = definitions
        # How strongly an edit prefers a field with many leaves to a scalar.
        self.size_exponent = random.choice([0, 0.5, 0.75])
        self.leaf_counts: dict[int, int] = {}

    def resolve(self, schema: Any) -> Any:
        if "type" in schema:
            return schema

        name = schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2]
        type_name = name.rpartition(".")[2]
        if schema.get("x-kubernetes-int-or-string"):
            type_name = "IntOrString"

        if type_name in BY_TYPE:
            return {"enum": BY_TYPE[type_name]}
        return METADATA if type_name == "ObjectMeta" else self.definitions.get(name, schema)

    def leaf_count(self, schema: Any) -> int:
        if id(schema) not in self.leaf_counts:
            resolved = self.resolve(schema)
            children = [resolved["items"]] if "items" in resolved else resolved.get("properties", {}).values()

            # A recursive schema counts itself as a leaf.
            self.leaf_counts[id(schema)] = 1
            self.leaf_counts[id(schema)] = sum(map(self.leaf_count, children)) or 1

        return self.leaf_counts[id(schema)]

    def plausible_string(self, schema: Any, field: str) -> str:
        quoted = QUOTED_WORD.findall(schema.get("description", ""))
        if quoted and self.random.random() < 0.6:
            return self.random.choice(quoted)
        return self.random.choice(BY_FIELD.get(field, PLAUSIBLE_STRINGS))

    def plausible(self, schema: Any, field: str = "", depth: int = 0) -> Any:
        """Returns a value of the right type, with its required fields."""
        schema = self.resolve(schema)
        if "enum" in schema:
            return self.random.choice(schema["enum"])

        match schema.get("type"):
            case "string" if schema.get("format") == "byte":
                return "YQ=="
            case "string":
                return self.plausible_string(schema, field)
            case "integer" | "number":
                return self.random.choice([1, 2, 80, 3600])
            case "boolean":
                return self.random.random() < 0.5
            case "array":
                return [self.plausible(items_of(schema), field, depth + 1)]

        properties = schema.get("properties", {}) if depth < MAX_DEPTH else {}
        names = [name for name in properties if name == "name" or name in schema.get("required", [])]
        return {name: self.plausible(properties[name], name, depth + 1) for name in names}

    def edge(self, schema: Any, field: str) -> Any:
        if self.random.random() < 0.2:
            return deepcopy(self.random.choice(MISTYPED))

        edges: dict[str, list[Any]] = {
            "string": STRINGS, "integer": INTEGERS, "number": [0, 0.5, 1.0, 1e20], "array": [[]], "object": [{}]}
        return self.random.choice(edges.get(schema.get("type"), [self.plausible(schema, field)]))

    def edit(self, schema: Any, value: Any, field: str = "", depth: int = 0) -> Any:
        """Returns a copy of the value with one change."""
        schema = self.resolve(schema)
        is_leaf = schema.get("type") not in ("object", "array") or depth > MAX_DEPTH
        if is_leaf or (depth > 0 and self.random.random() < 0.07):
            return self.edge(schema, field) if self.random.random() < 0.5 else self.plausible(schema, field)

        fresh = self.plausible(schema, field)
        if type(value) is not type(fresh) or (not value and depth > 0):
            value = fresh
        if isinstance(value, dict):
            return self.edit_object(schema, value, depth)

        item = self.edit(items_of(schema), value[-1], field, depth + 1)
        return self.random.choices([value[:-1] + [item], [item] + value, value + value[:1]], [16, 3, 1])[0]

    def weight(self, name: str, schema: Any, value: Any) -> float:
        if name in ("metadata", "status"):
            return 1

        is_open = isinstance(value, (dict, list))
        return (4 if is_open else 1) * self.leaf_count(schema) ** self.size_exponent

    def edit_object(self, schema: Any, value: dict[str, Any], depth: int) -> dict[str, Any]:
        additional = schema.get("additionalProperties")
        entry = additional if isinstance(additional, dict) else STRING_MAP["additionalProperties"]
        properties = schema.get("properties") or dict.fromkeys(["cpu", "memory", "a.test/b", "A b"], entry)
        names = [name for name in properties if depth > 0 or name not in ("apiVersion", "kind")]
        weights = [self.weight(name, properties[name], value.get(name)) for name in names]
        name = self.random.choices(names, weights)[0]

        draw = self.random.random()
        if draw < 0.03:
            return {key: child for key, child in value.items() if key != name}

        child = self.edit(properties[name], value.get(name), name, depth + 1)
        return value | {name.upper() if draw < 0.035 else name: child}

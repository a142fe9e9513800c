"""Generates CustomResourceDefinitions."""

from random import Random
from typing import Any

from patterns import pattern

GROUP = "differential.test"
# Values on both sides of each format's limits.
FORMATS = {
    "bsonobjectid": ["a" * 24, "a" * 23],
    "byte": ["YQ==", "YQ", "YR==", "_-8="],
    "cidr": ["192.0.2.1/24", "192.0.02.0/24", "2001:db8::/129"],
    "creditcard": ["4111 1111 1111 1111", "4111111111111112"],
    "date": ["2100-01-01", "2100-02-29", "21000101"],
    "date-time": ["2100-01-01T00:00:00Z", "2100-01-01t00:00:00.5+01:00", "2100-01-01T00:00:00", "2100-01-01T00:00:60Z"],
    "duration": ["1h30m", "0", "-1.5s", "2 days", "1w", "1"],
    "email": ["a@a.test", "A <a@a.test>", "a@"],
    "hexcolor": ["#fff", "a0a0a0", "#ffff"],
    "hostname": ["a.test", "a-", "a.test.", "a_b.test"],
    "ipv4": ["192.0.2.1", "192.0.2.01", "::ffff:192.0.2.1"],
    "ipv6": ["2001:DB8::1", "::ffff:192.0.2.1", "2001:db8::1%a"],
    "isbn": ["0-00-000000-0", "9780000000002", "9780000000003"],
    "isbn10": ["0-00-000000-0", "000000006X", "0000000001", "9780000000002"],
    "isbn13": ["978-0-00-000000-2", "9780000000003", "0000000000"],
    "k8s-long-name": ["a.b", "a..b", "A"],
    "k8s-short-name": ["0-a", "a.b", "a" * 64],
    "mac": ["00:00:5e:00:53:01", "0000.5e00.5301", "00:00:5e"],
    "password": ["a"],
    "rgbcolor": ["rgb(0, 1, 255)", "rgb(0,1,256)"],
    "ssn": ["000-00-0000", "000000000"],
    "unknown": ["a"],
    "uri": ["https://a.test/b?c", "/a", "a:b", "https://a b"],
    "uuid": ["0" * 32, "00000000-0000-0000-0000-00000000000A", "0" * 31],
    "uuid3": ["00000000-0000-3000-0000-000000000000", "00000000-0000-4000-8000-000000000000"],
    "uuid4": ["00000000-0000-4000-8000-000000000000", "0" * 32],
    "uuid5": ["00000000-0000-5000-B000-000000000000", "00000000-0000-5000-0000-000000000000"],
}
NUMERIC: list[Any] = [{"minimum": 1}, {"maximum": 80, "exclusiveMaximum": True}, {"multipleOf": 2}, {"default": 2},
                      {"minimum": 0, "exclusiveMinimum": True}, {"enum": [1, 2]},
                      {"format": "int32"}, {"not": {"minimum": 80}}, {"oneOf": [{"minimum": 2}, {"maximum": 80}]}]
KEYED_ITEM = {"type": "object", "required": ["name"],
              "properties": {"name": {"type": "string"}, "a": {"type": "integer", "default": 1}, "b": {"type": "string"}}}
FEATURES: dict[str, list[Any]] = {
    "string": [{"minLength": 1}, {"maxLength": 1}, {"pattern": "^[a-z]+$"}, {"enum": ["a", ""]}, {"default": "a"},
               {"anyOf": [{"pattern": "a"}, {"minLength": 3}]}, {"allOf": [{"maxLength": 3}]}] * 3
    + [{"format": name} for name in FORMATS],
    "integer": NUMERIC,
    "number": NUMERIC,
    "boolean": [{}, {"default": False}],
    "array": [{"minItems": 1}, {"maxItems": 1}, {"default": []}, {"x-kubernetes-list-type": "atomic"},
              {"x-kubernetes-list-type": "set", "items": {"type": "string"}},
              {"x-kubernetes-list-type": "set", "items": {"type": "number"}},
              {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name", "a"], "items": KEYED_ITEM},
              {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": KEYED_ITEM}],
    "object": [{}, {}, {"required": ["a"]}, {"minProperties": 1}, {"maxProperties": 1}, {"default": {}},
               {"x-kubernetes-map-type": "atomic"}, {"x-kubernetes-preserve-unknown-fields": True},
               {"x-kubernetes-map-type": "granular"}, {"oneOf": [{"required": ["a"]}, {"required": ["b"]}]},
               {"additionalProperties": True}, {"x-kubernetes-embedded-resource": True},
               {"x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True}],
}
RULES = {
    "string": ["self.size() < 3", "self.startsWith('a')", "!isIP(self)", "!isQuantity(self)", "!isURL(self)",
               "self.matches('^[a-z]*$')", "self.lowerAscii() == self", "!format.dns1123Label().validate(self).hasValue()",
               "!isCIDR(self)", "!isSemver(self)"],
    "integer": ["self >= oldSelf", "10 / self > 0", "self in [1, 2]", "self < 2.5"],
    "number": ["self > 0.5", "type(self) == double", "int(self) != 2"],
    "boolean": ["self || !oldSelf"],
    "array": ["size(self) < 2", "size(self + oldSelf) < 4", "self.all(index, item, index < 2)", "self[?0].hasValue()"],
    "object": ["has(self.a) || !has(self.b)", "self.?a == oldSelf.?a", "self.a == self.a"],
}
GENERAL_RULES: list[Any] = [
    {"rule": "self == oldSelf"},
    {"rule": "oldSelf.hasValue()", "optionalOldSelf": True},
    {"rule": "oldSelf.orValue(self) == self", "optionalOldSelf": True},
]
RULE_OPTIONS: list[Any] = [{}, {"message": "a"}, {"messageExpression": "'a' + 'b'"}, {"reason": "FieldValueForbidden"}]
UNTYPED: list[Any] = [
    {"x-kubernetes-int-or-string": True},
    {"x-kubernetes-int-or-string": True, "anyOf": [{"type": "integer"}, {"type": "string"}], "pattern": "^a"},
    {"x-kubernetes-preserve-unknown-fields": True},
    {"x-kubernetes-preserve-unknown-fields": True, "type": "object"},
]
# Most lists of real CRDs hold objects.
OBJECT_LIST_SHARE = 0.5
# Independent of a list's other features, because it changes how the items of each list type are pruned.
PRESERVING_LIST_SHARE = 0.3
# A version without printer columns gets the Age column.
DEFAULT_COLUMNS_SHARE = 0.2
COLUMN_TYPES = ["string", "string", "integer", "number", "boolean", "date"]
COLUMN_SUFFIXES = ["", "", "", ".a", "[0]", "[*]", '[?(@.name=="a")].a']
WEBHOOK = {"clientConfig": {"service": {"namespace": "a", "name": "a"}}}


def validation_rule(random: Random, kind: str) -> dict[str, Any]:
    rule: dict[str, Any] = random.choice([{"rule": text} for text in RULES[kind]] + GENERAL_RULES)
    options: dict[str, Any] = random.choice(RULE_OPTIONS + ([{"fieldPath": ".a"}] if kind == "object" else []))
    return rule | options


def schema(random: Random, depth: int) -> dict[str, Any]:
    if random.random() < 0.15:
        return dict(random.choice(UNTYPED))

    kind = random.choice(["string", "integer", "number", "boolean"] + ["array", "object"] * depth)
    return typed_schema(random, kind, depth)


def typed_schema(random: Random, kind: str, depth: int) -> dict[str, Any]:
    node: dict[str, Any] = {"type": kind}
    if kind == "array" and random.random() < OBJECT_LIST_SHARE:
        node["items"] = typed_schema(random, "object", 1)
    elif kind == "array":
        node["items"] = schema(random, depth - 1)
    elif kind == "object" and random.random() < 0.3:
        node["additionalProperties"] = schema(random, depth - 1)
    elif kind == "object":
        node["properties"] = {name: schema(random, depth - 1) for name in "ab"}

    if kind == "array" and random.random() < PRESERVING_LIST_SHARE:
        node["x-kubernetes-preserve-unknown-fields"] = True
    if random.random() < 0.2:
        node["nullable"] = True
    if random.random() < 0.15:
        node["x-kubernetes-validations"] = [validation_rule(random, kind)]

    has_pattern = kind == "string" and random.random() < 0.25
    node.update({"pattern": pattern(random)} if has_pattern else random.choice(FEATURES[kind]))
    return node


def printer_column(random: Random, field: str) -> dict[str, Any]:
    return {"name": field, "type": random.choice(COLUMN_TYPES), "jsonPath": f".spec.{field}{random.choice(COLUMN_SUFFIXES)}"}


def served_version(random: Random, name: str, fields: dict[str, Any], defaults: dict[str, Any]) -> dict[str, Any]:
    part = {"type": "object", "properties": fields}
    parts = {key: part | default for key, default in defaults.items()}

    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    if strings := [field for field in fields if fields[field].get("type") == "string"]:
        scale["labelSelectorPath"] = f".{random.choice(list(parts))}.{random.choice(strings)}"

    version = {"name": name, "served": True, "storage": False,
               "subresources": random.choice([{"status": {}, "scale": scale}, {"status": {}}, {}]),
               "schema": {"openAPIV3Schema": {"type": "object", "properties": parts}}}
    if random.random() >= DEFAULT_COLUMNS_SHARE:
        version["additionalPrinterColumns"] = [printer_column(random, field) for field in fields]

    return version


def definition(random: Random, plural: str) -> dict[str, Any]:
    fields = {name: schema(random, 2) for name in "abc"} | {"replicas": {"type": "integer"}}
    defaults = {key: random.choice([{}, {}, {}, {"default": {"replicas": 1}}]) for key in ("spec", "status")}
    first = served_version(random, "v1", fields, defaults)

    # The second version is a copy that is not served, a served copy, or has its own subresources and one field less.
    copy = first | {"name": "v2"}
    reduced = served_version(random, "v2", {name: fields[name] for name in fields if name != "c"}, defaults)
    versions = [first] + random.choices([[], [copy | {"served": False}], [copy], [reduced]], [5, 2, 2, 1])[0]
    random.choice(versions)["storage"] = True

    # kube-apiserver rejects versions that share their selectable fields but not their schema, or the reverse.
    if len(versions) == 1:
        selectable = [name for name in fields if fields[name].get("type") in ("string", "integer", "boolean")]
        first["selectableFields"] = [{"jsonPath": f".spec.{name}"} for name in selectable]

    scope = random.choice(["Namespaced", "Cluster"])
    names = {"plural": plural, "kind": plural.capitalize()}

    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{GROUP}"},
            "spec": {"group": GROUP, "scope": scope, "names": names, "versions": versions}}


def draft(random: Random) -> dict[str, Any]:
    """Returns a CRD that is only sent in a dry run, so it may name a webhook that does not exist."""
    crd = definition(random, "drafts")
    if random.random() < 0.3:
        versions = random.sample(["v1", "v1beta1", "v2"], random.randint(1, 2))
        crd["spec"]["conversion"] = {"strategy": "Webhook", "webhook": WEBHOOK | {"conversionReviewVersions": versions}}

    return crd

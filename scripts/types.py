#!/usr/bin/env python3
"""Writes src/model/apimachinery/schema/types.txt: what Kubernetes' published files say of its built-in types.

    scripts/types.py FOLDER     FOLDER is a checkout of kubernetes/kubernetes at the release that raftsman follows

It takes facts alone, no text: names, shapes, required fields, defaults, enums and merge rules from the OpenAPI documents, enums also
from the generated OpenAPI definitions (the published documents leave them out), protobuf numbers and what may be absent from the tags
of the Go types. For a new release run it again and bump `k8s-openapi`, which brings the descriptions.
"""
import collections
import glob
import json
import os
import re
import sys

STAGING = "staging/src/k8s.io"
META = "io.k8s.apimachinery.pkg.apis.meta.v1"
EVERYWHERE = {f"{META}.DeleteOptions", f"{META}.WatchEvent"}  # They name each group: OpenAPI adds that of its document.
UNPUBLISHED = ("PartialObjectMetadata", "PartialObjectMetadataList")  # Served, and in no document.
SOURCES = ("api", "apimachinery/pkg/apis/meta", "apiextensions-apiserver/pkg/apis", "kube-aggregator/pkg/apis")
EXTENSIONS = ("list-type", "list-map-keys", "map-type", "patch-strategy", "patch-merge-key")


def fail(why):
    sys.exit(f"types.py: {why}")


def package_name(path):
    """`k8s.io/api/core/v1` is `io.k8s.api.core.v1` in OpenAPI."""
    host, _, rest = path.partition("/")
    return ".".join([*reversed(host.split(".")), *rest.split("/")])


def published(root):
    """All definitions of the OpenAPI v3 documents."""
    files = glob.glob(f"{root}/api/openapi-spec/v3/*.json")
    if not files:
        fail(f"{root}/api/openapi-spec/v3 has no documents")
    found = {}
    for file in sorted(files):
        with open(file, encoding="utf-8") as text:
            found.update(json.load(text).get("components", {}).get("schemas", {}))
    return found


def enums(root):
    """Enums by (definition's last two parts and name, field): `core_v1_ServicePort`, `protocol`."""
    found = {}
    function = field = None
    for file in glob.glob(f"{root}/pkg/generated/openapi/zz_generated.openapi.go"):
        with open(file, encoding="utf-8") as text:
            for line in text:
                if match := re.match(r"func schema_(\w+)\(", line):
                    function = match[1]
                elif match := re.match(r'\t{5}"([^"]+)": \{', line):
                    field = match[1]
                elif match := re.match(r"\t+Enum:\s+\[\]interface\{\}\{(.*)\},", line):
                    found[function, field] = json.loads(f"[{match[1]}]")
    if not found:
        fail(f"{root}/pkg/generated/openapi has no enums")
    return found


def source_package(root, file):
    """The definitions' package of a file of upstream's."""
    return package_name("k8s.io/" + os.path.relpath(os.path.dirname(file), f"{root}/{STAGING}"))


def repeated(root):
    """The numbers of each message's repeated fields."""
    found, message = collections.defaultdict(set), None
    for file in glob.glob(f"{root}/{STAGING}/**/generated.proto", recursive=True):
        with open(file, encoding="utf-8") as text:
            for line in text:
                if match := re.match(r"message (\w+) \{", line):
                    message = f"{source_package(root, file)}.{match[1]}"
                elif match := re.match(r"  (?:repeated|map<).* = (\d+);", line):
                    found[message].add(match[1])
    if not found:
        fail(f"{root}/{STAGING} has no generated.proto")
    return found


Field = collections.namedtuple("Field", "go json omitempty number embedded")


def go_types(root):
    """The fields of each Go struct by its definition's name, and what a type is an alias of."""
    structs, aliases = {}, {}
    files = [file for part in SOURCES for file in glob.glob(f"{root}/{STAGING}/{part}/**/*.go", recursive=True)]
    for file in files:
        if "generated" in file or file.endswith("_test.go"):
            continue
        package = source_package(root, file)
        with open(file, encoding="utf-8") as text:
            source = text.read()
        imports = {alias: package_name(path) for alias, path in re.findall(r'^\t(\w+) "(k8s\.io/[^"]+)"', source, re.M)}

        def full(name):
            alias, _, kind = name.lstrip("*").rpartition(".")
            return f"{imports.get(alias, alias) if alias else package}.{kind}"

        for name, target in re.findall(r"^type (\w+) (?:= )?([\w.]+)$", source, re.M):
            aliases[f"{package}.{name}"] = full(target)
        for name, body in re.findall(r"^type (\w+) struct \{\n(.*?)^\}", source, re.M | re.S):
            fields = []
            for line in body.splitlines():
                match = re.match(r"\s*(?:(\w+)\s+)?([\w.*\[\]]+)\s+`(.*)`", line.partition("//")[0] if "`" not in line else line)
                if not match or line.lstrip().startswith("//"):
                    continue
                tags = dict(re.findall(r'(\w+):"([^"]*)"', match[3]))
                words, wire = tags.get("json", "").split(","), tags.get("protobuf", "").split(",")
                number = wire[1] if len(wire) > 1 else None
                embedded = full(match[2]) if "inline" in words else None
                fields.append(Field(match[2], words[0], "omitempty" in words, number, embedded))
            structs[f"{package}.{name}"] = fields
    return structs, aliases


def flat(name, structs, aliases, many, path=()):
    """The fields as JSON has them, each with its number (none if protobuf has it not) and whether that is repeated. Those of embedded
    structs stand among the others, their numbers behind the struct's own."""
    name = aliases.get(name, name)
    for field in structs.get(name, ()):
        at = (*path, field.number) if field.number and path is not None else None
        if field.embedded:
            yield from flat(field.embedded, structs, aliases, many, at)
        elif field.json and field.json != "-":
            yield field, at, field.number in many[name]


def reference(schema):
    schema = schema.get("allOf", [schema])[0]
    return schema.get("$ref", "").rpartition("/")[2]


def shape(schema, package):
    """`string`, `int64`, `[]Container`, `{}io.k8s….Quantity`: a name without dots is of the same package."""
    if name := reference(schema):
        own, _, kind = name.rpartition(".")
        return kind if own == package else name
    if schema.get("type") == "array":
        return "[]" + shape(schema["items"], package)
    if schema.get("type") == "object":
        return "{}" + shape(schema["additionalProperties"], package) if "additionalProperties" in schema else "any"
    return schema.get("format") or schema.get("type") or "any"


def unpublished(name, structs):
    """A definition made of the Go type alone, of objects and lists of objects."""
    properties = {}
    for field in structs[name]:
        if field.embedded:
            continue
        kind = field.go.replace("[]", "")
        one = {"type": "string"} if kind == "string" else {"$ref": f"/{META}.{kind}"}
        properties[field.json] = {"type": "array", "items": one} if field.go.startswith("[]") else one
    return {"properties": properties}


def line(name, schema, found, enum, package, required):
    field, at, many = found.get(name, (None, None, False))
    words = [name, shape(schema, package), ".".join(at) if at else "-"]
    if at and schema.get("type") == "array" and not many:
        words[2] += "w"
    flags = "r" * (name in required)
    if field:
        flags += "p" * field.go.startswith("*") + "e" * (not field.omitempty)
    words.append(flags or "-")
    if "default" in schema:
        words.append("default=" + json.dumps(schema["default"], separators=(",", ":")))
    for key in EXTENSIONS:
        value = schema.get(f"x-kubernetes-{key}")
        if value:
            words.append(f"{key}={value if isinstance(value, str) else ','.join(value)}")
    if any(" " in word for word in words):
        fail(f"{package}: a word of {words} has a space")
    if enum:
        words.append("enum=" + ",".join(enum))  # Stands last: some values have spaces.
    return "  " + " ".join(words)


def main():
    if len(sys.argv) != 2:
        fail("usage: scripts/types.py FOLDER (a checkout of kubernetes/kubernetes)")
    root = sys.argv[1]
    definitions, values, many = published(root), enums(root), repeated(root)
    structs, aliases = go_types(root)
    for name in UNPUBLISHED:
        definitions[f"{META}.{name}"] = unpublished(f"{META}.{name}", structs)
    out = [
        "# The built-in types of Kubernetes, made by scripts/types.py of its published files. schema/facts.rs says how to read it.",
        "# Copyright The Kubernetes Authors, Apache License 2.0.",
    ]
    before = None
    for name in sorted(definitions, key=lambda name: name.rpartition(".")[::2]):
        schema = definitions[name]
        package, _, kind = name.rpartition(".")
        if package != before:
            out.append(package)
            before = package
        words = [kind]
        if schema.get("x-kubernetes-map-type"):
            words.append("map-type=" + schema["x-kubernetes-map-type"])
        identities = [] if name in EVERYWHERE else schema.get("x-kubernetes-group-version-kind", [])
        words += [f"kind={one['group']}/{one['version']}/{one['kind']}" for one in identities]
        if "x-kubernetes-unions" in schema:
            words.append("unions=" + json.dumps(schema["x-kubernetes-unions"], separators=(",", ":")))
        out.append(" " + " ".join(words))
        found = {one[0].json: one for one in flat(name, structs, aliases, many)}
        function = re.sub(r"\W", "_", name.replace("io.k8s.", "k8sio_", 1))
        order = {field: place for place, field in enumerate(found)}
        for field, property in sorted(schema.get("properties", {}).items(), key=lambda one: order.get(one[0], len(order))):
            out.append(line(field, property, found, values.get((function, field)), package, schema.get("required", [])))
    target = os.path.join(os.path.dirname(__file__), "../src/model/apimachinery/schema/types.txt")
    with open(target, "w", encoding="utf-8") as text:
        text.write("\n".join(out) + "\n")


main()

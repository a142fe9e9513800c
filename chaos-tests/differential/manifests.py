"""Applies each manifest of a directory twice to both servers, and then with some fields left out, as an upgrade does."""

import json
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

from runner import Runner
from sequences import Resource, Step

# If they were stored, these would call a server that does not exist, or change the responses to other manifests.
# An admission policy is stored, because it has no effect without a binding.
DRY_RUN_KINDS = {
    "APIService",
    "CustomResourceDefinition",
    "MutatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
}
# kube-apiserver is slow with many CRDs.
CRD_BATCH_SIZE = 10

# Manifests and their files, by API version and kind.
Manifests = dict[tuple[str, str], list[tuple[Path, Any]]]


def read(file: Path) -> Iterator[Any]:
    # An empty local patch converts YAML as users' clients do, and contacts no server.
    command = ["kubectl", "patch", "--local", "--type=merge", "--patch={}", "--output=json", "--filename", str(file)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        print(f"skipped some or all of {file}: {result.stderr.strip()}")

    text = result.stdout
    while text := text.lstrip():
        manifest, end = json.JSONDecoder().raw_decode(text)
        text = text[end:]
        yield manifest


def reduced(random: Random, value: Any) -> Any:
    if isinstance(value, dict):
        return {key: reduced(random, child) for key, child in value.items() if key == "name" or random.random() < 0.95}
    if isinstance(value, list):
        return [reduced(random, item) for item in value if random.random() < 0.9]
    return value


def read_directory(directory: Path) -> Manifests:
    manifests: Manifests = defaultdict(list)
    files = sorted(file for file in directory.rglob("*") if file.suffix in (".yaml", ".yml", ".json"))
    for file in files:
        for manifest in read(file):
            manifests[manifest.get("apiVersion", ""), manifest["kind"]].append((file, manifest))

    return manifests


def check_resources(runner: Runner, resources: list[Resource], pending: Manifests) -> None:
    """Sends the manifests of these resources, and removes them from `pending`."""
    for resource in resources:
        for file, manifest in pending.pop((resource.api_version, resource.kind), []):
            metadata = manifest.get("metadata") or {}
            metadata.pop("namespace", None)
            name = metadata.get("name", "")

            if resource.kind in DRY_RUN_KINDS:
                steps = [Step("dry-run", manifest)]
            else:
                versions = [manifest, manifest, reduced(Random(name), manifest)]
                steps = [Step("apply", version) for version in versions] + [Step("get")]

            runner.check(resource, steps, str(file), name)


def without_webhook(definition: Any) -> Any:
    """Only a conversion webhook knows how the versions relate, so only the storage version of its CRD remains."""
    spec = definition["spec"]
    if (spec.get("conversion") or {}).get("strategy") != "Webhook":
        return definition

    versions = [version for version in spec.get("versions") or [] if version.get("storage")]
    return definition | {"spec": spec | {"conversion": {"strategy": "None"}, "versions": versions}}


def used_definitions(manifests: Manifests) -> list[Any]:
    """Returns the CRDs that have objects. If several define the same kind, the last one wins."""
    used_kinds = {(api_version.partition("/")[0], kind) for api_version, kind in manifests}

    definitions = {}
    for _, definition in manifests.get(("apiextensions.k8s.io/v1", "CustomResourceDefinition"), []):
        spec = definition.get("spec") or {}
        group_kind = (spec.get("group"), (spec.get("names") or {}).get("kind"))
        if group_kind in used_kinds:
            definitions[group_kind] = without_webhook(definition)

    return list(definitions.values())


def check_directory(runner: Runner, resources: list[Resource], directory: Path) -> None:
    pending = read_directory(directory)
    definitions = used_definitions(pending)

    check_resources(runner, resources, pending)

    for start in range(0, len(definitions), CRD_BATCH_SIZE):
        batch = definitions[start:start + CRD_BATCH_SIZE]
        installed = [resource for definition in batch for resource in runner.install(definition)]
        check_resources(runner, installed, pending)

        for definition in batch:
            runner.uninstall(definition)

    for (api_version, kind), skipped in pending.items():
        print(f"skipped {len(skipped)} of {api_version} {kind}, first in {skipped[0][0]}: the kind is not served")

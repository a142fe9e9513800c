"""Applies each manifest of a directory twice to both servers, and then with some fields left out, as an upgrade does."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

from runner import Runner
from sequences import Resource, Step


def read(file: Path) -> Iterator[Any]:
    # An empty local patch converts YAML as users' clients do, and contacts no server.
    command = ["kubectl", "patch", "--local", "--type=merge", "--patch={}", "--output=json", "--filename", str(file)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        print(f"skipping some or all of {file}: {result.stderr.strip()}")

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


def check_directory(runner: Runner, resources: list[Resource], directory: Path) -> None:
    files = sorted(file for file in directory.rglob("*") if file.suffix in (".yaml", ".yml", ".json"))
    manifests = [(file, manifest) for file in files for manifest in read(file)]
    manifests.sort(key=lambda entry: entry[1]["kind"] != "CustomResourceDefinition")
    by_type = {(resource.api_version, resource.kind): resource for resource in resources}

    # Reading may have outlasted the servers' idle timeouts.
    for server in runner.servers:
        server.disconnect()

    for file, manifest in manifests:
        resource = by_type.get((manifest.get("apiVersion"), manifest["kind"]))
        if resource is None:
            print(f"skipping {manifest['kind']} in {file}: the kind is not served")
            continue

        metadata = manifest.get("metadata") or {}
        metadata.pop("namespace", None)
        name = metadata.get("name", "")

        # A stored webhook or APIService would be called, and its server does not exist.
        if resource.kind.endswith(("WebhookConfiguration", "APIService", "CustomResourceDefinition")):
            runner.check(resource, [Step("dry-run", manifest)], str(file), name)
        else:
            versions = [manifest, manifest, reduced(Random(name), manifest)]
            runner.check(resource, [Step("apply", version) for version in versions] + [Step("get")], str(file), name)

        if resource.kind == "CustomResourceDefinition":
            manifest.get("spec", {}).pop("conversion", None)
            by_type.update({(added.api_version, added.kind): added for added in runner.install(manifest)})

"""Checks that both servers pass the API server's regression tables. Its built_in_cases.rs describes their format."""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from runner import remove, send
from sequences import Resource, Step, seed_of
from server import Response, Server


def merge(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return patch

    merged = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge(merged.get(key), value)

    return merged


def value_at(value: Any, pointer: str) -> Any:
    for token in pointer.split("/")[1:]:
        if isinstance(value, list):
            value = value[int(token)] if int(token) < len(value) else None
        elif isinstance(value, dict):
            value = value.get(token.replace("~1", "/").replace("~0", "~"))
        else:
            return None

    return value


def unmet_expectations(case: Any, response: Response) -> Iterator[str]:
    outcome = f"{response.code} {response.body.get('message', '')}"
    if "code" in case:
        if response.code != case["code"]:
            yield outcome
        return

    if "rejected" in case:
        fields = {cause.get("field", "") for cause in response.body.get("details", {}).get("causes", [])}
        if response.code < 400 or fields != set(case["rejected"]):
            yield f"fields {sorted(fields)}: {outcome}"
        return

    if response.code not in (200, 201):
        yield outcome
        return

    for pointer, expected in case.get("stored", {}).items():
        if (actual := value_at(response.body, pointer)) != expected:
            yield f"{pointer} is {json.dumps(actual)}"
    for pointer in case.get("present", []):
        if value_at(response.body, pointer) is None:
            yield f"{pointer} is absent"
    if case.get("warnings", len(response.warnings)) != len(response.warnings):
        yield f"warnings: {response.warnings}"


def run_case(server: Server, resource: Resource, case: Any) -> list[str]:
    body = merge(seed_of(resource), case.get("create", {}))
    name = body.get("metadata", {}).get("name", f"t{uuid.uuid4().hex[:10]}")
    later_steps = [Step(verb, case[key]) for key, verb in (("update", "merge"), ("status", "status")) if key in case]

    response = send(server, resource, name, Step("create", body))
    is_created = response.code == 201
    try:
        for step in later_steps:
            if response.code not in (200, 201):
                return [f"an earlier request failed: {response.body.get('message')}"]
            response = send(server, resource, name, step)

        return list(unmet_expectations(case, response))
    finally:
        if is_created:
            remove(server, resource, name)


def check_tables(servers: list[Server], resources: list[Resource], files: list[Path]) -> int:
    """Prints the failures, and returns their number."""
    by_type = {f"{resource.api_version}/{resource.kind}": resource for resource in resources}
    cases = [(file, kind, case) for file in files for kind, table in yaml.safe_load(file.read_text()).items() for case in table]

    failures = 0
    for file, kind, case in cases:
        for label, server in zip(("kubernetes", "raftsman"), servers):
            if problems := run_case(server, by_type[kind], case):
                failures += 1
                print(f"{file.name}: {kind}: {json.dumps(case):.600}\n  {label}: {'; '.join(problems):.600}")

    print(f"{len(cases)} cases, {failures} failures")
    return failures

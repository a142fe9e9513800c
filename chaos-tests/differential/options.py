"""Generates the query parameters of requests, and the options of deletes."""

from random import Random
from typing import Any
from urllib.parse import urlencode

WRITE: dict[str, list[Any]] = {
    "fieldValidation": ["Strict", "Strict", "Ignore", "Warn", "strict", ""],
    "dryRun": ["All", "All", "All", "true"],
    "force": ["true", "false", "1"],
}
LIST: dict[str, list[Any]] = {
    "limit": [0, 1, -1, "a"],
    "continue": ["", "a"],
    "labelSelector": ["", "cpu", "!cpu", "cpu=a", "cpu!=a", "cpu in (a,b)", "cpu notin ()", "cpu>1", "cpu=a b", ","],
    "resourceVersion": ["", "a"],
    "resourceVersionMatch": ["", "Exact", "a"],
    "sendInitialEvents": ["false"],
    "timeoutSeconds": [60, "a"],
}
DELETE: dict[str, list[Any]] = {
    "propagationPolicy": ["Orphan", "Foreground", "Background", "background", ""],
    "orphanDependents": [True, False],
    "gracePeriodSeconds": [0, 30, -1, "a"],
    "dryRun": [["All"], ["All"], [], ["a"]],
    "preconditions": [{}, {"uid": "a"}, {"resourceVersion": "1"}],
}


def choose(random: Random, options: dict[str, list[Any]]) -> dict[str, Any]:
    names = random.choices(list(options), k=random.randint(1, 2))
    return {name: random.choice(options[name]) for name in names}


def query(random: Random, options: dict[str, list[Any]], probability: float) -> str:
    return urlencode(choose(random, options), doseq=True) if random.random() < probability else ""

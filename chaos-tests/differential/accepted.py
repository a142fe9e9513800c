"""Reads a suite's file of the differences that do not fail it, and counts how often each occurs."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

FILE = Path(__file__).with_name("differences.yaml")
ENTRY_FIELDS = {"reason", "patterns", "condition", "host"}

# Takes the suite's `Mismatch`.
Condition = Callable[[Any], bool]


@dataclass
class Mismatch:
    """A key whose value differs between the peer's state, which is expected, and raftsman's."""

    key: str
    expected: dict[str, Any]
    actual: dict[str, Any]

    @property
    def theirs(self) -> Any:
        return self.expected.get(self.key)

    @property
    def ours(self) -> Any:
        return self.actual.get(self.key)


@dataclass
class Pattern:
    regex: re.Pattern[str]
    reason: str
    condition: Condition | None
    applies_to_host: bool
    matches: int = 0

    def covers(self, text: str, mismatch: Mismatch | None) -> bool:
        return bool(self.regex.search(text)) and (self.condition is None or self.condition(mismatch))


def parse_entry(entry: Any, conditions: Mapping[str, Condition], host: Mapping[str, bool]) -> list[Pattern]:
    reason = entry.get("reason")
    if not reason:
        raise ValueError(f"{entry} needs a reason")
    # Without its misspelled condition, an entry would accept more than it says.
    if unknown := entry.keys() - ENTRY_FIELDS:
        raise ValueError(f"{reason!r} has the unknown fields {sorted(unknown)}: use {sorted(ENTRY_FIELDS)}")
    # A bare string would be read as one pattern for each character, and those accept nearly every difference.
    if not isinstance(entry.get("patterns"), list) or not entry["patterns"]:
        raise ValueError(f"{reason!r} needs a list of patterns")

    for field, names in (("condition", conditions), ("host", host)):
        if field in entry and entry[field] not in names:
            raise ValueError(f"{reason!r} has the unknown {field} {entry[field]!r}: use one of {sorted(names)}")

    condition = conditions[entry["condition"]] if "condition" in entry else None
    applies_to_host = "host" not in entry or host[entry["host"]]
    return [Pattern(re.compile(regex), reason, condition, applies_to_host) for regex in entry["patterns"]]


def parse_section(name: str, section: Any, conditions: Mapping[str, Condition], host: Mapping[str, bool]) -> list[Pattern]:
    patterns = [pattern for entry in section["entries"] for pattern in parse_entry(entry, conditions, host)]

    count = len(patterns)
    ceiling = section["ceiling"]
    if count > ceiling:
        raise ValueError(f"{name} has {count} patterns, above its ceiling of {ceiling}: fix a difference instead")
    if count < ceiling:
        raise ValueError(f"{name} has {count} patterns: lower its ceiling from {ceiling}, so that none returns")

    return patterns


def count_matches(patterns: list[Pattern], text: str, mismatch: Mismatch | None = None) -> bool:
    """Returns whether any pattern matches. Each that does is counted, so that their order does not decide which is stale."""
    matching = [pattern for pattern in patterns if pattern.covers(text, mismatch)]
    for pattern in matching:
        pattern.matches += 1

    return bool(matching)


class AcceptedDifferences:
    def __init__(self, text: str, peer_version: str = "", *, file_name: str = FILE.name, strict: bool = False,
                 conditions: Iterable[Condition] = (), host: Mapping[str, bool] | None = None) -> None:
        """With `strict`, only the differences that the peer's age explains are accepted.

        An entry may name one of `conditions`, and one of the properties in `host`. If this host lacks the property, the entry
        neither accepts a difference nor has to match.
        """
        document = yaml.safe_load(text)
        sections = {"intended": document["intended"], "known": document["known"], **document.get("older_peers", {})}
        by_name = {condition.__name__: condition for condition in conditions}

        try:
            parsed = {name: parse_section(name, section, by_name, host or {}) for name, section in sections.items()}
        except ValueError as error:
            raise ValueError(f"{file_name}: {error}") from error

        named = {pattern.condition for patterns in parsed.values() for pattern in patterns}
        if unused := [name for name, condition in by_name.items() if condition not in named]:
            raise ValueError(f"{file_name}: no entry names the conditions {unused}: remove them")

        applicable = {name: [pattern for pattern in patterns if pattern.applies_to_host] for name, patterns in parsed.items()}
        self.file_name = file_name
        self.intended = ([] if strict else applicable["intended"]) + applicable.get(peer_version, [])
        self.known = [] if strict else applicable["known"]

    def is_intended(self, kind: str, cause: str, mismatch: Mismatch | None = None) -> bool:
        return count_matches(self.intended, f"{kind} {cause}", mismatch)

    def is_known(self, kind: str, group: str) -> bool:
        return count_matches(self.known, f"{kind} {group}")

    def accept(self, text: str, mismatch: Mismatch) -> bool:
        """Returns whether a pattern of any section matches, and counts it."""
        return count_matches(self.intended + self.known, text, mismatch)

    def would_accept(self, text: str, mismatch: Mismatch) -> bool:
        """Counts nothing, because a state that has not settled must not keep a pattern from being stale."""
        return any(pattern.covers(text, mismatch) for pattern in self.intended + self.known)

    def unmatched(self) -> list[Pattern]:
        return [pattern for pattern in self.intended + self.known if not pattern.matches]

    def report(self) -> list[str]:
        sections = {"intended": self.intended, "known": self.known}
        return [f"{name} difference {pattern.regex.pattern}: {pattern.matches} times ({pattern.reason})"
                for name, patterns in sections.items() for pattern in patterns if pattern.matches]

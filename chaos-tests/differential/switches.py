"""Finds the boolean fields that an object could set. Many of them change how other fields are defaulted or validated."""

from collections.abc import Iterator
from typing import Any

from values import Generator


def variants(generator: Generator, schema: Any, value: Any) -> Iterator[Any]:
    """Yields copies of the value, each with one boolean field inverted. An absent field becomes true."""
    schema = generator.resolve(schema)

    if schema.get("type") == "boolean":
        yield not value
    elif isinstance(value, dict):
        for name, child in schema.get("properties", {}).items():
            yield from (value | {name: variant} for variant in variants(generator, child, value.get(name)))
    elif isinstance(value, list) and value and "items" in schema:
        yield from (value[:-1] + [variant] for variant in variants(generator, schema["items"], value[-1]))

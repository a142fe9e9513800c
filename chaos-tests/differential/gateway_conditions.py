"""The conditions that differences_gateway.yaml names."""

from pathlib import Path
from urllib.parse import unquote

from accepted import AcceptedDifferences, Mismatch

FILE = Path(__file__).with_name("differences_gateway.yaml")


def decode(target: str) -> str:
    return unquote(target, "latin-1").rstrip("?&")


def has_more_characters_encoded(mismatch: Mismatch) -> bool:
    return decode(mismatch.theirs) == decode(mismatch.ours) and len(mismatch.ours) > len(mismatch.theirs)


def load_accepted() -> AcceptedDifferences:
    return AcceptedDifferences(FILE.read_text(), file_name=FILE.name, conditions=[has_more_characters_encoded])

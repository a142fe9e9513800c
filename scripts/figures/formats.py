"""Formats numbers as the manual writes them."""

import math


def rounded(value: float, digits: int) -> str:
    """With this many significant digits, and thousands separators: 0.043, 1.0, 12,500."""
    value = float(f"{value:.{digits}g}")
    magnitude = math.floor(math.log10(abs(value))) if value else 0

    return f"{value:,.{max(0, digits - 1 - magnitude)}f}"


def number(value: float) -> str:
    """With two significant digits, or all digits before the point: 0.043, 22, 1,276."""
    return rounded(value, 2) if abs(value) < 10 else f"{value:,.0f}"


def cells(unit: str, ours: float, peers: float) -> str:
    """Two cells of a table: raftsman's value and its peer's."""
    return " | ".join(f"{number(value)} {unit}".rstrip() for value in (ours, peers))

"""Writes figures into the manual's page of results and into README.md's table."""

import re
from collections.abc import Mapping
from pathlib import Path

from .errors import FiguresError
from .figures import Figures

MANUAL = Path("docs/measuring.md")
README = Path("README.md")

# In the syntax of `str.format`: {api[create]} is the figure "create" of the benchmark "api".
TEMPLATE = Path(__file__).with_name("results.template")
BEGIN = "<!-- Generated from scripts/figures/results.template -->\n"
END = "<!-- End of generated text -->\n"

# The first cell of each row of README.md's table, and the template of the next two.
HEADLINES = {
    "CPU at rest with 990 pods": "{small[cpu]}",
    "Memory with 990 pods": "{small[memory]}",
    "Time to start one pod": "{pods[start]}",
    "HTTP/1.1 requests per CPU second": "{http1[requests]}",
    "HTTP/2 requests per CPU second": "{http2[requests]}",
}


def replace_results(page: str, results: str) -> str:
    before, _, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise FiguresError(f"{MANUAL} lacks its markers: put the results between {BEGIN.strip()} and {END.strip()}")

    return f"{before}{BEGIN}\n{results}\n{END}{after}"


def replace_headlines(page: str, headlines: Mapping[str, str]) -> str:
    for title, cells in headlines.items():
        row = re.search(rf"^\| {re.escape(title)} \| ([^|\n]+ \| [^|\n]+) \|", page, re.MULTILINE)
        if row is None:
            raise FiguresError(f'{README} has no row "{title}": restore it, or change HEADLINES in scripts/figures/pages.py')

        page = page[: row.start(1)] + cells + page[row.end(1) :]

    return page


def check() -> None:
    """Fails if a page has no place for its figures, which is better known before the benchmarks run."""
    replace_results(MANUAL.read_text(), "")
    replace_headlines(README.read_text(), HEADLINES)


def write(figures: Mapping[str, Figures]) -> None:
    results = TEMPLATE.read_text().format_map(figures)
    headlines = {title: template.format_map(figures) for title, template in HEADLINES.items()}

    manual = replace_results(MANUAL.read_text(), results)
    readme = replace_headlines(README.read_text(), headlines)

    MANUAL.write_text(manual)
    README.write_text(readme)

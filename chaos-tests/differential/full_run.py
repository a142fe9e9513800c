"""The option --full of all suites: a run that is long enough to reach every accepted difference, and fails if it does not."""

from argparse import ArgumentParser, Namespace
from collections.abc import Iterable

from accepted import AcceptedDifferences


def parse_with_full_option(parser: ArgumentParser, words: list[str], sizes: dict[str, int], narrowing: Iterable[str] = ()) -> Namespace:
    """--full sets the options in `sizes`, and excludes both them and those in `narrowing`."""
    settings = " ".join(f"--{name} {size}" for name, size in sizes.items())
    parser.add_argument("--full", action="store_true", help=f"like {settings}, and also fail if an accepted difference never occurs")

    # argparse applies no default to an attribute that exists, so these stay None unless their option is given.
    excluded = [*sizes, *narrowing]
    given = parser.parse_args(words, Namespace(**dict.fromkeys(excluded)))

    if given.full:
        if conflicts := [f"--{name}" for name in excluded if getattr(given, name) is not None]:
            parser.error(f"--full cannot be combined with {', '.join(conflicts)}")
        parser.set_defaults(**sizes)

    return parser.parse_args(words)


def check_stale_patterns(accepted: AcceptedDifferences, arguments: Namespace) -> bool:
    """Prints the patterns that a full run never matched, and returns whether they fail it.

    A pattern that outlives its difference would hide the difference's return.
    """
    stale = accepted.unmatched() if arguments.full else []
    # The sizes are chosen for the default seeds. Others may miss a rare difference by chance.
    has_default_seeds = arguments.seed == 0
    advice = f"remove it from {accepted.file_name}, or make the generator reach it" if has_default_seeds else "only --seed 0 must reach it"

    for pattern in stale:
        print(f"never matched: {pattern.regex.pattern} ({pattern.reason}); {advice}")

    return has_default_seeds and bool(stale)

"""Measures the published figures and writes them into the manual. run.sh starts this, once it has the peers."""

import argparse
import sys
from pathlib import Path

from . import pages
from .benchmarks import BENCHMARKS
from .environment import Setup
from .errors import FiguresError
from .figures import Figures, setup_figures
from .runner import Runner


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="the raftsman binary to measure")
    parser.add_argument("--kubernetes", type=Path, required=True, help="directory of Kubernetes' binaries and etcd")
    parser.add_argument("--cni", type=Path, required=True, help="directory of the CNI plugins")
    parser.add_argument("--out", type=Path, required=True, help="directory for the reports")
    return parser.parse_args()


def measure_all(runner: Runner) -> dict[str, Figures]:
    """Continues after a failure, so that the next run has only the failed benchmarks left."""
    figures = {}
    failures = []

    for benchmark in BENCHMARKS:
        try:
            figures[benchmark.name] = runner.measure(benchmark)
        except FiguresError as error:
            failures.append(f"  {benchmark.command}: {error}")

    if failures:
        summary = "no page was changed; run this command again to repeat only these benchmarks:"
        raise FiguresError("\n".join([summary, *failures]))
    return figures


def main() -> None:
    arguments = parse_arguments()
    pages.check()

    setup = Setup.discover(arguments.binary, arguments.kubernetes, arguments.cni)
    print(f"measuring {setup.binary}")

    runner = Runner(setup, arguments.out)
    figures = measure_all(runner)
    figures["setup"] = setup_figures(setup, runner.report(BENCHMARKS[0]))

    pages.write(figures)
    print(f"{pages.MANUAL} and {pages.README} have the figures of {setup.binary}; the reports are in {arguments.out}")


if __name__ == "__main__":
    try:
        main()
    except (FiguresError, OSError) as error:
        sys.exit(f"bench.sh: {error}")
    except KeyboardInterrupt:
        sys.exit(130)

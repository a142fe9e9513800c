"""Sends the same requests to kube-apiserver and raftsman. Use disposable servers only. See README.md."""

import argparse
import json
import re
import sys
from pathlib import Path

from api_conditions import load_accepted
from cases import check_tables
from full_run import check_stale_patterns, parse_with_full_option
from manifests import check_directory
from replay import replay_report
from rounds import run_round
from runner import Runner
from sequences import NAMESPACE, Resource, discover
from server import Server

DEFAULT_REQUESTS = 10_000
# The default run is too short to reach the rare differences.
FULL_RUN_REQUESTS = 200_000


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubernetes", help="kubeconfig of kube-apiserver")
    parser.add_argument("raftsman", help="kubeconfig of raftsman")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first round")
    parser.add_argument("--requests", type=int, default=DEFAULT_REQUESTS, help="start rounds until this many were compared")
    parser.add_argument("--kinds", default=".*", help="regular expression; generated kinds are called Custom")
    parser.add_argument("--shrink", type=int, default=100, help="attempts to shrink each difference")
    parser.add_argument("--manifests", type=Path, help="send this directory instead of generated objects")
    parser.add_argument("--replay", type=Path, help="send the examples of this report instead of generated objects")
    parser.add_argument("--cases", type=Path, nargs="+", help="only check these regression tables on both servers")
    parser.add_argument("--strict", action="store_true", help="report the intended and known differences too")
    parser.add_argument("--report", type=Path, help="write the differences and their requests to this JSON file")

    return parse_with_full_option(parser, words, {"requests": FULL_RUN_REQUESTS}, ["kinds", "strict", "manifests", "replay", "cases"])


def run_rounds(runner: Runner, resources: list[Resource], arguments: argparse.Namespace) -> None:
    seed = arguments.seed
    while runner.codes.total() < arguments.requests:
        run_round(runner, resources, arguments.kinds, seed)
        save_report(runner, arguments.report)

        print(f"seed {seed}: {summary(runner)}", file=sys.stderr)
        seed += 1


def summary(runner: Runner) -> str:
    return f"{runner.codes.total()} requests, {runner.differing_requests} with differences, {len(runner.findings)} new groups"


def save_report(runner: Runner, file: Path | None) -> None:
    if file:
        file.write_text(json.dumps([runner.findings[cause] for cause in sorted(runner.findings)]))


def print_report(runner: Runner) -> None:
    findings = [runner.findings[cause] for cause in sorted(runner.findings)]
    for finding in findings:
        print(f"{finding['group']}: {finding['count']} times, first with {finding['origin']}")
        for key in ("kubernetes", "raftsman", "steps"):
            print(f"  {key}: {json.dumps(finding[key]):.600}")
    for line in runner.accepted.report():
        print(line)
    print(f"{summary(runner)}; codes: {dict(runner.codes)}")


def conclude(runner: Runner, arguments: argparse.Namespace) -> int:
    """Returns the exit code."""
    has_stale_patterns = check_stale_patterns(runner.accepted, arguments)
    return 1 if runner.findings or has_stale_patterns or not runner.codes else 0


def main() -> int:
    arguments = parse_arguments(sys.argv[1:])
    servers = [Server(arguments.kubernetes), Server(arguments.raftsman)]
    for server in servers:
        server.create_if_absent("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        server.create_if_absent(f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})

    resources = list(discover(*servers))
    kinds = {kind for kind in ["Custom"] + [resource.kind for resource in resources] if re.fullmatch(arguments.kinds, kind)}
    if not kinds:
        sys.exit(f"--kinds {arguments.kinds} matches no kind")

    if arguments.cases:
        return 1 if check_tables(servers, resources, arguments.cases) else 0

    accepted = load_accepted(servers[0].version(), strict=arguments.strict)

    runner = Runner(servers, arguments.shrink, accepted)
    try:
        if arguments.manifests:
            check_directory(runner, resources, arguments.manifests)
        elif arguments.replay:
            replay_report(runner, resources, arguments.replay, kinds)
        else:
            run_rounds(runner, resources, arguments)
    finally:
        save_report(runner, arguments.report)
        print_report(runner)

    return conclude(runner, arguments)


if __name__ == "__main__":
    sys.exit(main())

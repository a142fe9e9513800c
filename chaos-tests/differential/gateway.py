"""Sends the same HTTP exchanges through nginx and the gateway. Run it under scripts/isolate.sh. See README.md."""

import argparse
import sys
from collections import Counter
from functools import lru_cache
from random import Random

import http_cases
import proxies
from accepted import Mismatch
from full_run import check_stale_patterns, parse_with_full_option
from gateway_conditions import load_accepted
from http_cases import Case
from http_wire import Backend, Observation, exchange

FULL_RUN_CASES = 100_000


@lru_cache(maxsize=20000)
def observe(backend: Backend, case: Case) -> tuple[Observation, Observation]:
    return exchange(proxies.NGINX_PORT, backend, case), exchange(proxies.GATEWAY_PORT, backend, case)


def differences(expected: Observation, actual: Observation) -> list[str]:
    """Names what differs. Another status or route explains all other differences."""
    for aspect in ("status", "route"):
        if expected.get(aspect) != actual.get(aspect):
            return [f"{aspect} {expected.get(aspect)}/{actual.get(aspect)}"]

    return [aspect for aspect in sorted(expected | actual) if expected.get(aspect) != actual.get(aspect)]


def shrink(backend: Backend, case: Case, difference: str) -> Case:
    single_parts = [(part,) for part in case if len(case) > 1]
    without_one_part = [case[:index] + case[index + 1:] for index in range(len(case))]

    for smaller in single_parts + without_one_part:
        if difference in differences(*observe(backend, smaller)):
            return shrink(backend, smaller, difference)
    return case


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nginx", help="the nginx binary")
    parser.add_argument("raftsman", help="the raftsman binary")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first case")
    parser.add_argument("--cases", type=int, default=10000)

    return parse_with_full_option(parser, words, {"cases": FULL_RUN_CASES})


def main() -> int:
    arguments = parse_arguments(sys.argv[1:])
    accepted = load_accepted()
    backend = Backend()
    statuses: Counter[str] = Counter()
    findings: set[str] = set()

    with proxies.running(arguments.nginx, arguments.raftsman, backend):
        for seed in range(arguments.seed, arguments.seed + arguments.cases):
            case = http_cases.generate(Random(seed))
            expected, actual = observe(backend, case)
            statuses[expected["status"]] += 1

            for difference in differences(expected, actual):
                smallest = shrink(backend, case, difference)
                cause = f"{difference}: " + " ".join(f"{slot}={value!a}" for slot, value in smallest)
                observations = observe(backend, smallest)

                if not accepted.accept(cause, Mismatch(difference, *observations)) and cause not in findings:
                    findings.add(cause)
                    print(f"{cause} (--seed {seed} --cases 1)")
                    for name, observation in zip(("nginx", "raftsman"), observations):
                        print(f"  {name}: {observation.get(difference, observation)!a:.200}")

    for line in accepted.report():
        print(line)
    has_stale_patterns = check_stale_patterns(accepted, arguments)

    print(f"{statuses.total()} cases, {len(findings)} other differences; nginx's responses: {dict(statuses)}")
    return 1 if findings or has_stale_patterns or not statuses else 0


if __name__ == "__main__":
    sys.exit(main())

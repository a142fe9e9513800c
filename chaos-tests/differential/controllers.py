"""Runs the same scripts against Kubernetes' and raftsman's workload controllers. Use new, disposable servers only."""

import argparse
import re
import sys
import time

from accepted import AcceptedDifferences, Mismatch
from controller_conditions import load_accepted
from full_run import check_stale_patterns, parse_with_full_option
from polling import wait_until
from workload_specs import NODES
from workload_state import Cluster, Object, describe
from workload_steps import WEIGHTS, Actor

# Longer than the second for which the Job controller batches events.
SETTLE_SECONDS = 2.5
# States that differ get longer, but less than a Job's first backoff.
DIFFERENCE_SECONDS = 8
STEP_TIMEOUT_SECONDS = 120
FULL_RUN_SCRIPTS = 60


class Script:
    """One workload in both clusters. It ends at the first difference that later steps would depend on."""

    def __init__(self, clusters: list[Cluster], accepted: AcceptedDifferences, resource: str, seed: int, steps: int) -> None:
        self.actors = [Actor(cluster, resource, seed) for cluster in clusters]
        self.accepted = accepted
        self.options = f"--resources {resource} --seed {seed} --scripts 1"
        self.steps = steps
        self.history: list[str] = []
        self.stepped_at = 0.0
        self.reported: set[str] = set()
        self.is_done = False

    def quiet_seconds(self) -> float:
        return time.monotonic() - max(self.stepped_at, *(actor.cluster.changed_at[actor.namespace] for actor in self.actors))

    def step(self) -> None:
        expected, actual = (actor.step() if self.history else actor.create() for actor in self.actors)
        self.history.append(expected)
        self.stepped_at = time.monotonic()

        if expected != actual:
            self.report(["step"], {"step": expected}, {"step": actual})
            self.is_done = True

    def poll(self) -> None:
        if not self.history:
            self.step()
        if time.monotonic() - self.stepped_at > STEP_TIMEOUT_SECONDS:
            raise TimeoutError(f"{self.options} does not settle after {self.history}")
        if self.quiet_seconds() < SETTLE_SECONDS:
            return

        expected, actual = (describe(actor.cluster, actor.namespace) for actor in self.actors)
        differing = [key for key in sorted(expected | actual) if expected.get(key) != actual.get(key)]
        unaccepted = [key for key in differing if not self.accepted.would_accept(key, Mismatch(key, expected, actual))]
        unexplained = [key for key in unaccepted if key not in self.reported]

        # Kubernetes does not update a budget when only its workload changes.
        if unexplained and self.actors[0].resync_budget():
            self.stepped_at = time.monotonic()
        if (unexplained or "pods" in differing) and self.quiet_seconds() < DIFFERENCE_SECONDS:
            return

        for key in differing:
            self.accepted.accept(key, Mismatch(key, expected, actual))
        if unexplained:
            self.report(unexplained, expected, actual)

        # A claim that a pod owns in only one cluster would be deleted only there.
        has_diverged = "pods" in differing or any(["Pod"] in (expected.get(key), actual.get(key)) for key in differing)
        self.is_done = has_diverged or len(self.history) >= self.steps
        if not self.is_done:
            self.step()

    def report(self, keys: list[str], expected: Object, actual: Object) -> None:
        self.reported.update(keys)

        print(f"{self.options} --steps {len(self.history)}")
        for step in self.history:
            print(f"    {step}")
        for key in keys:
            print(f"  {key}: kubernetes {expected.get(key)}, raftsman {actual.get(key)}")


def run(scripts: list[Script], parallel: int) -> None:
    def advance() -> bool:
        unfinished = [script for script in scripts if not script.is_done]
        for script in unfinished[:parallel]:
            script.poll()

        return not unfinished

    # Each step has its own timeout.
    wait_until("all scripts have ended", advance, timeout=None, interval=0.25)


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubernetes", help="kubeconfig of kube-apiserver")
    parser.add_argument("raftsman", help="kubeconfig of raftsman")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first script")
    parser.add_argument("--scripts", type=int, default=10, help="for each resource")
    parser.add_argument("--steps", type=int, default=25, help="in each script")
    parser.add_argument("--resources", default=".*", help=f"regular expression for {', '.join(WEIGHTS)}")
    parser.add_argument("--parallel", type=int, default=30, help="scripts that run at the same time")

    return parse_with_full_option(parser, words, {"scripts": FULL_RUN_SCRIPTS}, ["steps", "resources"])


def main() -> int:
    arguments = parse_arguments(sys.argv[1:])
    clusters = [Cluster(arguments.kubernetes), Cluster(arguments.raftsman)]
    for cluster in clusters:
        for node in NODES:
            cluster.server.require("POST", "/api/v1/nodes", {"metadata": {"name": node}})
            cluster.server.require("PATCH", f"/api/v1/nodes/{node}", {"spec": {"taints": None}})

    accepted = load_accepted(clusters[0].server.version())
    resources = [resource for resource in WEIGHTS if re.fullmatch(arguments.resources, resource)]
    seeds = range(arguments.seed, arguments.seed + arguments.scripts)
    scripts = [Script(clusters, accepted, resource, seed, arguments.steps) for seed in seeds for resource in resources]

    run(scripts, arguments.parallel)

    for line in accepted.report():
        print(line)
    has_stale_patterns = check_stale_patterns(accepted, arguments)

    failed = sum(bool(script.reported) for script in scripts)
    print(f"{len(scripts)} scripts, {sum(len(script.history) for script in scripts)} steps, {failed} scripts with other differences")
    return 1 if failed or has_stale_patterns or not scripts else 0


if __name__ == "__main__":
    sys.exit(main())

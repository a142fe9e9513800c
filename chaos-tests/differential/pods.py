"""Runs the same pods on a kubelet and on a raftsman node. Use new, disposable clusters on this machine, each with a node n1."""

import argparse
import json
import re
import sys
import time
from pathlib import Path
from uuid import uuid4

from accepted import AcceptedDifferences
from full_run import check_stale_patterns, parse_with_full_option
from pod_cluster import Cluster
from pod_conditions import PodMismatch, host_properties, load_accepted
from pod_lifecycles import LIFECYCLES
from pod_scenario import Object, Step
from pod_state import is_at_rest, is_finished
from pod_views import VIEWS
from polling import wait_until

FAMILIES = {"views": VIEWS, "lifecycles": LIFECYCLES}

# Longer than the period of a probe, and than the kubelet needs to notice that a container has exited.
SETTLE_SECONDS = 5
# Pods that differ get longer, and those that seem to be in the middle of something longer still.
DIFFERENCE_SECONDS = 45
STUCK_SECONDS = 75
# For pods that never stop changing.
STEP_TIMEOUT_SECONDS = 300
# The first pod that takes its group from its image has the seed 116.
FULL_RUN_PODS = 200


class Trial:
    """One pod in both clusters. It ends at the first step after which they differ."""

    def __init__(self, clusters: list[Cluster], accepted: AcceptedDifferences, family: str, seed: int, features: list[str]) -> None:
        self.clusters = clusters
        self.accepted = accepted
        self.family = family
        self.seed = seed
        self.features = features
        self.name = f"pod-{uuid4().hex[:8]}"
        self.scenario = FAMILIES[family].build(seed, features)

        self.steps: list[Step] = []
        self.states: list[Object] = []
        self.stepped_at = 0.0
        self.changed_at = 0.0

        self.differences: dict[str, tuple[object, object]] = {}
        self.is_done = False

    def with_features(self, features: list[str]) -> "Trial":
        return Trial(self.clusters, self.accepted, self.family, self.seed, features)

    def causes(self) -> set[str]:
        """The keys that differ, without the names of containers and files."""
        return {re.sub(r"^(container|events|requests) \S+|(/mnt/\w+)/.*", r"\1\2", key) for key in self.differences}

    def take(self, step: Step) -> None:
        for cluster in self.clusters:
            if self.steps:
                cluster.apply(self.name, step)
            else:
                cluster.create(self.name, self.scenario)

        self.steps.append(step)
        self.stepped_at = self.changed_at = time.monotonic()

    def is_at_rest(self, cluster: Cluster) -> bool:
        pod = cluster.pods[self.name]
        journal = cluster.journal(self.name)
        return is_at_rest(pod, journal) and (is_finished(pod) or self.steps[-1].is_done(pod, journal))

    def has_settled(self, differs: bool) -> bool:
        now = time.monotonic()
        quiet_seconds = DIFFERENCE_SECONDS if differs else SETTLE_SECONDS
        if not all(self.is_at_rest(cluster) for cluster in self.clusters):
            quiet_seconds = STUCK_SECONDS

        return now - self.changed_at > quiet_seconds or now - self.stepped_at > STEP_TIMEOUT_SECONDS

    def next_step(self) -> Step | None:
        if is_finished(self.clusters[0].pods[self.name]) or self.steps[-1].deletes or self.family == "views":
            return None

        remaining = self.scenario.steps[len(self.steps) - 1:]
        return remaining[0] if remaining else Step(deletes=True, is_done=lambda pod, _journal: is_finished(pod))

    def poll(self) -> None:
        if not self.steps:
            self.take(Step())

        states = [cluster.describe(self.name) for cluster in self.clusters]
        if states != self.states:
            self.states = states
            self.changed_at = time.monotonic()

        expected, actual = states
        differing = [key for key in sorted(expected | actual) if expected.get(key) != actual.get(key)]
        if ("process umask" in expected) != ("process umask" in actual):
            # Only one container has reported, and the statuses say why.
            differing = [key for key in differing if key.startswith(("status", "container", "process umask"))]

        mismatches = [PodMismatch(key, expected, actual, self.scenario) for key in differing]
        differs = not all(self.accepted.would_accept(mismatch.key, mismatch) for mismatch in mismatches)
        if not self.has_settled(differs):
            return

        unaccepted = [mismatch for mismatch in mismatches if not self.accepted.accept(mismatch.key, mismatch)]
        self.differences = {mismatch.key: (mismatch.theirs, mismatch.ours) for mismatch in unaccepted}

        if not self.differences and (step := self.next_step()):
            self.take(step)
            return

        self.is_done = True
        for cluster in self.clusters:
            cluster.remove(self.name)

    def report(self) -> None:
        print(f"--families {self.family} --seed {self.seed} --pods 1 --features '{'|'.join(self.features)}'")
        print(f"    {json.dumps(self.scenario.spec)}")
        for step in self.steps[1:]:
            print(f"    {step}")
        for key, (expected, actual) in self.differences.items():
            print(f"  {key}: kubernetes {expected!r:.300}, raftsman {actual!r:.300}")


def run(trials: list[Trial], parallel: int) -> None:
    def advance() -> bool:
        unfinished = [trial for trial in trials if not trial.is_done]
        if not unfinished:
            return True

        for cluster in unfinished[0].clusters:
            cluster.refresh()
        for trial in unfinished[:parallel]:
            trial.poll()
        return False

    # Each step has its own timeout.
    wait_until("all pods have ended", advance, timeout=None, interval=1)


def shrink(trial: Trial, parallel: int) -> Trial:
    """Drops the features without which a difference remains. Returns the trial itself if it needs them all."""
    def reproduces(candidate: Trial) -> bool:
        return bool(candidate.causes() & trial.causes())

    reduced = {feature: trial.with_features([other for other in trial.features if other != feature]) for feature in trial.features}
    run(list(reduced.values()), parallel)

    smallest = trial.with_features([feature for feature, candidate in reduced.items() if not reproduces(candidate)])
    run([smallest], parallel)

    return next(filter(reproduces, [smallest, *reduced.values()]), trial)


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubernetes", help="kubeconfig of kube-apiserver")
    parser.add_argument("raftsman", help="kubeconfig of raftsman")
    parser.add_argument("directory", type=Path, help="for the pods' hostPath volumes")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first pod")
    parser.add_argument("--pods", type=int, default=50, help="of each family")
    parser.add_argument("--families", default=".*", help=f"regular expression for {', '.join(FAMILIES)}")
    parser.add_argument("--features", default=".*", help="regular expression for the features that a pod keeps")
    parser.add_argument("--shrink", type=int, default=5, help="pods with differences to shrink")
    parser.add_argument("--parallel", type=int, default=10, help="pods that run at the same time")

    return parse_with_full_option(parser, words, {"pods": FULL_RUN_PODS}, ["families", "features"])


def main() -> int:
    arguments = parse_arguments(sys.argv[1:])
    clusters = [Cluster(getattr(arguments, name), arguments.directory / name) for name in ("kubernetes", "raftsman")]

    peer = clusters[0].server
    runtime_version = peer.require("GET", "/api/v1/nodes/n1")["status"]["nodeInfo"]["containerRuntimeVersion"]
    accepted = load_accepted(peer.version(), host_properties(runtime_version))

    trials = [
        Trial(clusters, accepted, name, seed, [feature for feature in family.choose(seed) if re.fullmatch(arguments.features, feature)])
        for seed in range(arguments.seed, arguments.seed + arguments.pods)
        for name, family in FAMILIES.items()
        if re.fullmatch(arguments.families, name)
    ]
    run(trials, arguments.parallel)

    # Before shrinking, whose pods would be counted too.
    for line in accepted.report():
        print(line)
    has_stale_patterns = check_stale_patterns(accepted, arguments)

    failed = [trial for trial in trials if trial.differences]
    reported: set[str] = set()
    examples = []
    for trial in failed:
        if not trial.causes() <= reported:
            reported |= trial.causes()
            examples.append(trial)

    for index, trial in enumerate(examples):
        (shrink(trial, arguments.parallel) if index < arguments.shrink else trial).report()

    values = sum(len(trial.states[0]) for trial in trials)
    steps = sum(len(trial.steps) for trial in trials)
    print(f"{len(trials)} pods, {steps} steps, {values} values, {len(failed)} pods with other differences")
    return 1 if failed or has_stale_patterns or not trials else 0


if __name__ == "__main__":
    sys.exit(main())

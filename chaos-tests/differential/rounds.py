"""One round of generated requests: a few sequences for each kind. The seed and the servers' responses determine them."""

import re
import uuid
from dataclasses import replace
from random import Random
from typing import Any

import custom
import custom_sequences
import policies
import switches
from runner import Runner
from sequences import Resource, Step, definition_update, generate, seed_of
from values import Generator

# Stored objects of these kinds would change how later requests are answered.
DRY_RUN_KINDS = ("CustomResourceDefinition", "APIService", "IPAddress", "ServiceCIDR")
SEQUENCES_PER_KIND = 4
LEAVES_PER_GROWTH_STEP = 10
GROWTH_STEPS = (8, 100)
SWITCHES_PER_KIND = 8
DRAFTS = 30
CRDS = 3
SEQUENCES_PER_CRD = 15
UPDATES_PER_CRD = 15
MUTATING_SHARE = 0.25


def grow(runner: Runner, generator: Generator, resource: Resource, origin: str) -> list[Any]:
    """Edits the seed in dry runs, and keeps each valid edit, so that objects come to combine features. Returns each stage."""
    fewest, most = GROWTH_STEPS
    steps = min(max(generator.leaf_count(resource.schema) // LEAVES_PER_GROWTH_STEP, fewest), most)

    stages = [seed_of(resource)]
    for _ in range(steps):
        edited = generator.edit(resource.schema, stages[-1])
        if runner.check(resource, [Step("dry-run", edited)], origin):
            stages.append(edited)

    return stages


def check_built_in(runner: Runner, resource: Resource, seed: int) -> None:
    random = Random(f"{seed} {resource.api_version} {resource.kind}")
    generator = Generator(random, resource.definitions)
    origin = f"--seed {seed} --kinds {resource.kind} --requests 1"

    if resource.kind == "CustomResourceDefinition":
        for _ in range(DRAFTS):
            draft = custom.draft(random)
            runner.check(resource, [Step("dry-run", random.choice([draft, generator.edit(resource.schema, draft)]))], origin)
        return

    stages = grow(runner, generator, resource, origin)
    switched = list(switches.variants(generator, resource.schema, stages[-1]))
    for body in random.sample(switched, min(len(switched), SWITCHES_PER_KIND)):
        runner.check(resource, [Step("dry-run", body)], origin)

    if resource.kind not in DRY_RUN_KINDS:
        for base in random.choices(stages, k=SEQUENCES_PER_KIND):
            runner.check(resource, generate(generator, resource, base), origin)


def check_custom(runner: Runner, resource: Resource, policy_resource: Resource, random: Random, origin: str) -> None:
    generator = Generator(random, {})
    policy = policies.BY_KIND[policy_resource.kind](random, resource.kind.lower())
    policy_spec, _ = policy.values()
    runner.check(policy_resource, [Step("dry-run", {"spec": policy_spec})], origin)

    with runner.enforcing(resource, policy):
        for _ in range(SEQUENCES_PER_CRD):
            runner.check(resource, generate(generator, resource, generator.edit(resource.schema, {})), origin)
            runner.check(resource, custom_sequences.generate(random, resource), origin)


def check_updates(runner: Runner, installed: Resource, random: Random, origin: str) -> None:
    generator = Generator(random, installed.definitions)
    for _ in range(UPDATES_PER_CRD):
        runner.check(installed, [definition_update(generator, installed)], origin)


def run_round(runner: Runner, resources: list[Resource], kinds: str, seed: int) -> None:
    origin = f"--seed {seed} --kinds Custom --requests 1"
    by_kind = {resource.kind: resource for resource in resources}
    crds = by_kind["CustomResourceDefinition"]

    # First, because kube-apiserver delays creates for a CRD that it has just established.
    random = Random(seed)
    count = CRDS if re.fullmatch(kinds, "Custom") else 0
    drafts = [custom.definition(random, f"c{uuid.uuid4().hex[:10]}") for _ in range(count)]
    definitions = [draft for draft in drafts if runner.check(crds, [Step("dry-run", draft)], origin)]
    # One resource for each CRD, because a sequence chooses among the versions itself.
    generated = [resource for definition in definitions for resource in runner.install(definition)[:1]]

    for resource in resources:
        if re.fullmatch(kinds, resource.kind):
            check_built_in(runner, resource, seed)

    # Kubernetes 1.34 has no mutating policies.
    validating = by_kind["ValidatingAdmissionPolicy"]
    mutating = by_kind.get("MutatingAdmissionPolicy", validating)
    for resource in generated:
        check_custom(runner, resource, mutating if random.random() < MUTATING_SHARE else validating, random, origin)
        check_updates(runner, replace(crds, target=resource.crd), random, origin)

    for definition in definitions:
        runner.uninstall(definition)

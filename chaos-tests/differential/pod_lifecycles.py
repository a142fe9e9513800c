"""Pods that record the order of their containers, hooks, probes and signals. pod_actor.sh explains the commands."""

from random import Random

from pod_images import image_name
from pod_scenario import Family, Object, Scenario, Step, actor, container, pod_spec
from pod_state import container_statuses, is_finished

# The position of ON_SIGNAL in a container's command. The runs follow it.
ON_SIGNAL = 4
PROBE_TIMING = {"periodSeconds": 2, "timeoutSeconds": 120}


def acting_container(name: str, *runs: str) -> Object:
    return container(name, actor(name, "main", "0", *runs))


def base() -> Scenario:
    return Scenario(pod_spec(acting_container("main"), "Always"))


def waiting_containers(scenario: Scenario) -> list[Object]:
    """The containers that run until they are stopped."""
    return [candidate for candidate in scenario.containers if candidate["command"][ON_SIGNAL + 1:] == []]


def choose_waiting(random: Random, scenario: Scenario) -> list[Object]:
    """Some of them, or none if the pod ends by itself: it would interrupt their hooks and probes at any point."""
    candidates = waiting_containers(scenario)
    if not any(main in candidates for main in scenario.spec["containers"]) or has_failing_init_container(scenario):
        return []

    return random.sample(candidates, random.randint(1, len(candidates)))


def has_failing_init_container(scenario: Scenario) -> bool:
    has_failure = any(init["command"][ON_SIGNAL + 1:][:1] == ["1"] for init in scenario.spec.get("initContainers", []))
    return has_failure and scenario.spec["restartPolicy"] == "Never"


def add_init_container(random: Random, scenario: Scenario, init: Object) -> None:
    existing = scenario.spec.setdefault("initContainers", [])
    existing.insert(random.randint(0, len(existing)), init)


def set_hook(target: Object, kind: str, handler: Object) -> None:
    target.setdefault("lifecycle", {})[kind] = handler


def restart_policy(random: Random, scenario: Scenario) -> None:
    scenario.spec["restartPolicy"] = random.choice(["Never", "OnFailure"])


def second_container(_random: Random, scenario: Scenario) -> None:
    scenario.spec["containers"].append(acting_container("second"))


def init_containers(random: Random, scenario: Scenario) -> None:
    for name in ["init-a", "init-b"][:random.randint(1, 2)]:
        add_init_container(random, scenario, acting_container(name, *random.choice([["0"], ["0"], ["1", "0"]])))


def sidecars(random: Random, scenario: Scenario) -> None:
    for name in ["sidecar-a", "sidecar-b"][:random.randint(1, 2)]:
        add_init_container(random, scenario, acting_container(name) | {"restartPolicy": "Always"})


def exits(random: Random, scenario: Scenario) -> None:
    for main in random.sample(scenario.spec["containers"], random.randint(1, len(scenario.spec["containers"]))):
        main["command"] += random.choices(["0", "0", "1", "42", "137", "255"], k=random.randint(1, 2))


def out_of_memory(_random: Random, scenario: Scenario) -> None:
    scenario.main["command"].insert(ON_SIGNAL + 1, "oom")
    scenario.main["resources"] = {"limits": {"memory": "32Mi"}}


def restart_rules(random: Random, scenario: Scenario) -> None:
    codes = {"operator": random.choice(["In", "NotIn"]), "values": random.sample([0, 1, 42, 137], 2)}
    scenario.main["restartPolicy"] = random.choice(["Never", "OnFailure", "Always"])
    scenario.main["restartPolicyRules"] = random.choice([[], [{"action": "Restart", "exitCodes": codes}]])


def messages(random: Random, scenario: Scenario) -> None:
    for target in scenario.containers:
        path = random.choice(["/dev/termination-log", "/tmp/message"])
        message = random.choice(["file", "long-file", "log", "many-lines", "long-lines"])

        target["terminationMessagePath"] = path
        target["terminationMessagePolicy"] = random.choice(["File", "FallbackToLogsOnError", "FallbackToLogsOnError"])
        target["env"] += [{"name": "MESSAGE", "value": message}, {"name": "MESSAGE_PATH", "value": path}]


def signals(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario):
        target["command"][ON_SIGNAL] = random.choice(["0", "3", "143"])
        target["image"] = image_name(random.choice(["plain", "entrypoint"]))


def post_start(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario):
        # Later containers do not wait for a hook that has failed, so their order would be open.
        code = random.choice(["0", "1"]) if target is scenario.containers[-1] else "0"
        set_hook(target, "postStart", {"exec": {"command": actor(target["name"], "postStart", code)}})


def pre_stop(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario):
        commands = [actor(target["name"], "preStop", "0"), actor(target["name"], "preStop", "1"), ["absent"]]
        set_hook(target, "preStop", random.choice([{"sleep": {"seconds": 1}}] + [{"exec": {"command": line}} for line in commands]))


def startup_probe(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario):
        target["startupProbe"] = {"exec": {"command": actor(target["name"], "startup")}, "failureThreshold": 1000} | PROBE_TIMING
        target["env"].append({"name": "HAS_STARTUP_PROBE", "value": "yes"})


def readiness_probe(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario)[:1]:
        name = target["name"]
        target["readinessProbe"] = {"exec": {"command": actor("$(NAME)", "readiness")}, "failureThreshold": 1} | PROBE_TIMING
        target["env"].append({"name": "NAME", "value": name})

        def is_unready(pod: Object, _journal: list[str], name: str = name) -> bool:
            return not container_statuses(pod)[name]["ready"]

        scenario.steps.append(Step(file=f"{name}.unready", is_done=is_unready))


def liveness_probe(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario)[:1]:
        name = target["name"]
        target["livenessProbe"] = {"exec": {"command": actor(name, "liveness")}, "failureThreshold": 1} | PROBE_TIMING
        if random.random() < 0.5:
            target.setdefault("restartPolicy", "OnFailure")

        def has_exited(_pod: Object, journal: list[str], name: str = name) -> bool:
            failure = f"{name} liveness fails"
            return failure in journal and any(line.startswith(f"{name} exit") for line in journal[journal.index(failure):])

        scenario.steps.append(Step(file=f"{name}.unhealthy", is_done=has_exited))


def http(random: Random, scenario: Scenario) -> None:
    headers = [{"name": "Host", "value": "example.com"}, {"name": "accept", "value": ""}, {"name": "User-Agent", "value": "mine"}]
    headers += [{"name": "X-Twice", "value": "1"}, {"name": "x-twice", "value": "2"}]
    paths = ["", "/a?b=c&d", "no-slash", "/with space", "/a%2Fb#fragment", "//double/../dots", "/broken-body"]

    for target in choose_waiting(random, scenario)[:1]:
        probe, hook = ({"port": port, "path": random.choice(paths), "httpHeaders": random.sample(headers, 2)} for port in ("web", 8080))
        target["ports"] = [{"name": "web", "containerPort": 8080}]
        target["env"].append({"name": "HTTP_PORT", "value": "8080"})
        target.setdefault("readinessProbe", {"httpGet": probe} | PROBE_TIMING)
        set_hook(target, "preStop", {"httpGet": hook | {"scheme": random.choice(["HTTP", "HTTPS"])}})


def readiness_gate(random: Random, scenario: Scenario) -> None:
    gates = ["example.com/a", "example.com/b"]
    conditions = [{"type": gate, "status": random.choice(["True", "True", "False"])} for gate in gates]

    scenario.spec["readinessGates"] = [{"conditionType": gate} for gate in gates]
    scenario.steps.append(Step(patch={"status": {"conditions": conditions}}, subresource="status"))


def broken_container(random: Random, scenario: Scenario) -> None:
    """A further container that cannot start. It is not restarted, so that the pod settles."""
    causes: list[Object] = [
        {"command": ["absent"]},
        {"command": ["/etc/passwd"]},
        {"command": ["/absent/program"]},
        {"command": []},
        {"workingDir": "/etc/passwd"},
        {"image": image_name("absent")},
        {"image": "Invalid Name"},
        {"securityContext": {"runAsNonRoot": True}},
        {"envFrom": [{"secretRef": {"name": "absent"}}]},
    ]
    scenario.spec["containers"].append(acting_container("broken") | {"restartPolicy": "Never"} | random.choice(causes))


def new_image(random: Random, scenario: Scenario) -> None:
    for target in choose_waiting(random, scenario)[:1]:
        kind = "containers" if target in scenario.spec["containers"] else "initContainers"
        scenario.steps.append(Step(patch={"spec": {kind: [{"name": target["name"], "image": image_name("volume")}]}}))


def ephemeral_container(random: Random, scenario: Scenario) -> None:
    def has_status(pod: Object, _journal: list[str]) -> bool:
        return "debug" in container_statuses(pod)

    patch = {"spec": {"ephemeralContainers": [acting_container("debug", random.choice(["wait", "0", "1"]))]}}
    scenario.steps.append(Step(patch=patch, subresource="ephemeralcontainers", is_done=has_status))


def ignored_signal(_random: Random, scenario: Scenario) -> None:
    """Only in a pod where nothing else has to finish within the short grace period."""
    if len(scenario.containers) == 1 and "lifecycle" not in scenario.main and "livenessProbe" not in scenario.main:
        scenario.main["command"][ON_SIGNAL] = "ignore"
        scenario.spec["terminationGracePeriodSeconds"] = 5


def deadline(_random: Random, scenario: Scenario) -> None:
    scenario.steps.append(Step(patch={"spec": {"activeDeadlineSeconds": 1}}, is_done=lambda pod, _journal: is_finished(pod)))


LIFECYCLES = Family(
    base,
    [
        restart_policy, second_container, init_containers, sidecars, exits, out_of_memory, restart_rules, messages, signals,
        post_start, pre_stop, startup_probe, readiness_probe, liveness_probe, http, readiness_gate, broken_container, new_image,
        ephemeral_container, ignored_signal, deadline,
    ],
    features_per_pod=6,
)

"""A pod and the steps that follow its creation, built from named features so that any subset of them can be run again."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any

from pod_images import image_name

Object = dict[str, Any]

# Stands for the directory that the test shares with the pod, which is another one in each cluster.
POD_DIRECTORY = "POD_DIRECTORY"
# Long enough for a container that reacts to its signal, however slow the machine is.
GRACE_SECONDS = 120


@dataclass
class Step:
    """Creates a file in /out, patches the pod or one of its subresources, or deletes the pod."""

    file: str = ""
    patch: Object | None = None
    subresource: str = ""
    deletes: bool = False
    # Whether the step has taken effect, given the pod and its journal.
    is_done: Callable[[Object, list[str]], bool] = lambda _pod, _journal: True

    def __str__(self) -> str:
        return "delete" if self.deletes else f"create /out/{self.file}" if self.file else f"patch {self.subresource} {self.patch}"


@dataclass
class Scenario:
    spec: Object
    metadata: Object = field(default_factory=dict)
    steps: list[Step] = field(default_factory=list)

    @property
    def main(self) -> Object:
        first: Object = self.spec["containers"][0]
        return first

    @property
    def containers(self) -> list[Object]:
        """In the order in which they start."""
        return [*self.spec.get("initContainers", []), *self.spec["containers"]]


Feature = Callable[[Random, Scenario], None]


@dataclass
class Family:
    """Pods of one purpose. Features apply in their order here."""

    base: Callable[[], Scenario]
    features: list[Feature]
    features_per_pod: int

    def choose(self, seed: int) -> list[str]:
        chosen = Random(seed).sample(self.features, self.features_per_pod)
        return [feature.__name__ for feature in self.features if feature in chosen]

    def build(self, seed: int, names: list[str]) -> Scenario:
        scenario = self.base()
        for feature in self.features:
            if feature.__name__ in names:
                feature(Random(f"{seed} {feature.__name__}"), scenario)

        return scenario


def container(name: str, command: list[str]) -> Object:
    return {
        "name": name,
        "image": image_name("plain"),
        "imagePullPolicy": "Never",
        "command": command,
        "env": [],
        "securityContext": {},
        "volumeMounts": [{"name": "test", "mountPath": "/test", "readOnly": True}, {"name": "out", "mountPath": "/out"}],
    }


def actor(name: str, *arguments: str) -> list[str]:
    return ["sh", "/test/pod_actor.sh", name, *arguments]


def pod_spec(main: Object, restart_policy: str) -> Object:
    return {
        "nodeName": "n1",
        "restartPolicy": restart_policy,
        "terminationGracePeriodSeconds": GRACE_SECONDS,
        "automountServiceAccountToken": False,
        "securityContext": {},
        "containers": [main],
        "volumes": [{"name": name, "hostPath": {"path": f"{POD_DIRECTORY}/{name}"}} for name in ("test", "out")],
    }


def some(random: Random, options: Object) -> Object:
    """A nonempty subset of the fields, each with one of its values."""
    names = random.sample(sorted(options), random.randint(1, len(options)))
    return {name: random.choice(options[name]) for name in names}

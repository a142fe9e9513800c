"""The fixed pods of a sequence without apps. Each container run appends the machine's uptime to a file of its own."""

from pathlib import Path
from typing import Any

NAMES = ["pinned", "local", "fenced", "unfenced"]
# A run that is silent for this long has stopped or is frozen.
SILENCE_MS = 4000

# The shell ignores SIGTERM, like a database that shuts down slowly.
SCRIPT = """
token=0
if [ -d /data ]; then [ -s /data/token ] || echo 1$RANDOM$RANDOM >/data/token; read token </data/token; fi
read run _ </proc/uptime
while :; do read now _ </proc/uptime; echo $now >>/ticks/$WORKLOAD-$NODE-$token-$run; sleep 0.5; done
"""


def manifest(name: str, node: str, ticks: Path) -> dict[str, Any]:
    """All pods start on `node`; `fenced` and `unfenced` can move."""
    mounts = [{"name": "ticks", "mountPath": "/ticks"}]
    container = {
        "name": "main",
        "image": "raftsman.local/busybox:1",
        "command": ["sh", "-c", SCRIPT],
        "env": [
            {"name": "WORKLOAD", "value": name},
            {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        ],
        "volumeMounts": mounts,
    }
    pod: dict[str, Any] = {
        "containers": [container],
        "volumes": [{"name": "ticks", "hostPath": {"path": str(ticks)}}],
        "terminationGracePeriodSeconds": 5,
        "automountServiceAccountToken": name == "pinned",
    }
    metadata = {"labels": {"app": name}}
    spec: dict[str, Any] = {"selector": {"matchLabels": {"app": name}}, "template": {"metadata": metadata, "spec": pod}}

    if name in ("pinned", "local"):
        pod["nodeSelector"] = {"kubernetes.io/hostname": node}
    else:
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        preferences = [{"weight": 100, "preference": term}]
        pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferences}}

    if name == "local":
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
        mounts.append({"name": "data", "mountPath": "/data"})
    if name == "fenced":
        # All hosts share the directory of ticks, which raftsman cannot know of a hostPath volume.
        metadata["annotations"] = {"raftsman.io/fencing": "freeze"}
    if name == "unfenced":
        metadata["annotations"] = {"raftsman.io/fencing": "kubernetes"}

    kind = "Deployment" if name == "pinned" else "StatefulSet"
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def milliseconds(seconds: str) -> int:
    return round(float(seconds) * 1000)


def now() -> int:
    return milliseconds(Path("/proc/uptime").read_text().split()[0])


def periods(ticks: list[int], since: int) -> list[dict[str, Any]]:
    """The periods after `since` in which a container ran without a pause."""
    found: list[dict[str, Any]] = []
    live_after = now() - SILENCE_MS

    for tick in ticks:
        if tick < min(since, live_after):
            continue
        if not found or tick - found[-1]["to"] > SILENCE_MS:
            found.append({"from": tick})
        found[-1].update(to=tick, is_live=tick >= live_after)

    return found


def runs(ticks: Path, since: int) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = []

    for file in ticks.iterdir():
        workload, host, token, started = file.name.split("-")
        run = {"workload": workload, "host": host, "volume": int(token), "id": milliseconds(started)}
        found += [run | period for period in periods(list(map(milliseconds, file.read_text().split())), since)]

    return found

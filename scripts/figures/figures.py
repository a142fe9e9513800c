"""Turns the reports of `raftsman bench --json` into the texts that results.template has places for."""

import platform
from typing import Any

from .environment import Setup
from .errors import FiguresError
from .formats import cells, number, rounded

# A report, or an object in it.
Report = dict[str, Any]
Figures = dict[str, str]

# The default of `bench api --pods`. The timed workloads create pods too, and may exceed it.
API_PODS = 10_000
MAX_API_PODS = 10_500


def select(rows: list[Report], **fields: str) -> Report:
    for row in rows:
        if all(row[name] == value for name, value in fields.items()):
            return row
    raise FiguresError(f"the report has no row for {' and '.join(fields.values())}")


def require_no_failures(measurement: Report) -> None:
    if measurement["failures"] > 0 or measurement["operations"] == 0:
        total = measurement["failures"] + measurement["operations"]
        raise FiguresError(f"only {measurement['operations']} of {total} requests succeeded; stop other work on this machine")


def setup_figures(setup: Setup, report: Report) -> Figures:
    """Takes the CPUs from a report, which accounts for a cgroup's limit."""
    machine = report["machine"]
    model = " ".join(machine["model"].replace("(R)", "").replace("(TM)", "").split())

    return {
        "version": setup.binary.release,
        "cpus": str(machine["processors"]),
        "model": model or platform.machine(),
        **{name: peer.title for name, peer in setup.peers.items()},
    }


def api_cpu(report: Report) -> Figures:
    def cpu_ms(system: str, operation: str) -> float:
        row = select(report["medians"], system=system, operation=operation)
        require_no_failures(row)
        return float(row["members_cpu_us"]) / 1e3

    operations = ["create", "patch", "get", "watch"]
    return {name: cells("ms", cpu_ms("raftsman", name), cpu_ms("kubernetes", name)) for name in operations}


def api_memory(report: Report) -> Figures:
    figures = {"pods": number(API_PODS)}

    for system in ["raftsman", "kubernetes"]:
        memory = select(report["memory"], system=system)
        if not API_PODS <= memory["pods"] <= MAX_API_PODS:
            raise FiguresError(f"{system} had {memory['pods']} pods, not {API_PODS}; lower --seconds in benchmarks.py")

        figures[system] = number(sum(memory["resident"]) / 1e6)

    return figures


def fairness(report: Report) -> Figures:
    require_no_failures(report["idle"])
    require_no_failures(report["busy"])

    return {"idle": number(report["idle"]["p99_ms"]), "busy": number(report["busy"]["p99_ms"])}


def control_plane(rest: Report, metric: str) -> float:
    """A metric of all masters. Kubernetes has no follower: its `leader` is the sum of its processes."""
    follower = rest["follower"][metric] if rest["follower"] else 0
    return float(rest["leader"][metric] + 2 * follower)


def small_cluster(report: Report) -> Figures:
    systems = [select(report["systems"], system=name) for name in ["raftsman", "kubernetes"]]
    sizes = [system["sizes"][-1] for system in systems]

    return {
        "empty_cpu": cells("%", *(control_plane(system["empty"], "cpu_percent") for system in systems)),
        "cpu": cells("%", *(control_plane(size["rest"], "cpu_percent") for size in sizes)),
        "empty_memory": cells("MB", *(control_plane(system["empty"], "resident_mb") for system in systems)),
        "memory": cells("MB", *(control_plane(size["rest"], "resident_mb") for size in sizes)),
        "cpu_per_pod": cells("ms", *(size["growth"]["cpu_ms_per_pod"] for size in sizes)),
        "pods_per_second": cells("", *(size["growth"]["pods"] / size["growth"]["seconds"] for size in sizes)),
    }


def three_nodes(report: Report) -> Figures:
    system = select(report["systems"], system="raftsman")
    return {"cpu": number(control_plane(system["sizes"][-1]["rest"], "cpu_percent"))}


def failover(report: Report) -> Figures:
    row = select(report["figures"], system="raftsman")
    return {"kills": str(row["kills"]), "median": number(row["p50_ms"]), "worst": number(row["worst_ms"])}


def cpu_of_each_master(rest: Report) -> list[float]:
    """A report names only the busier follower, so the other one is the remainder."""
    named = [rest["leader"]["cpu_percent"], rest["follower"]["cpu_percent"]]
    return [*named, rest["total_cpu_percent"] - sum(named)]


def large_cluster(report: Report) -> Figures:
    system = select(report["systems"], system="raftsman")
    size = system["sizes"][-1]
    cpu = cpu_of_each_master(size["rest"])

    figures = {
        "memory": number(size["rest"]["leader"]["resident_mb"]),
        "memory_per_pod": number(max(size["leader_kb_per_pod"], size["follower_kb_per_pod"])),
        "cpu": f"{min(cpu):.0f} to {max(cpu):.0f}",
    }

    for stage in ["written", "running", "nodes_synced"]:
        worst = max(kill[stage] for kill in size["kills"])
        figures[f"killed_{stage}"] = f"{number(size['failover'][stage])} s, {number(worst)} s"
        figures[f"restarted_{stage}"] = f"{number(size['restart'][stage])} s"

    return figures


def scheduler(report: Report) -> Figures:
    rates = {profile: rounded(select(report["rows"], pods=profile)["per_second"], 2) for profile in ["plain", "apart"]}
    return {"nodes": number(report["nodes"]), **rates}


def pods(report: Report) -> Figures:
    rows = [select(report["rows"], system=name) for name in ["raftsman", "containerd"]]

    return {
        "count": str(report["pods"]),
        "start": cells("ms", *(row["alone_ms"] for row in rows)),
        "cpu_per_pod": cells("ms", *(row["start"]["cpu_ms_per_pod"] for row in rows)),
        "removal": cells("s", *(row["removal"]["seconds"] for row in rows)),
    }


def proxy(report: Report) -> Figures:
    rows = [select(report["medians"], system=name) for name in ["raftsman", "nginx"]]
    return {"requests": " | ".join(rounded(row["per_cpu_second"], 3) for row in rows)}

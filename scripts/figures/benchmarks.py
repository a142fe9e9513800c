"""The benchmarks behind the published figures."""

from collections.abc import Callable
from dataclasses import dataclass

from . import figures
from .figures import Figures, Report


@dataclass(frozen=True)
class Benchmark:
    # Names its report's file, and its figures in results.template.
    name: str
    # The arguments of scripts/bench.sh, without those that add the peer.
    command: str
    # A key of `Setup.peers`.
    peer: str | None
    extract: Callable[[Report], Figures]


BENCHMARKS = [
    Benchmark("api", "api --seconds 3 --rounds 3 --pods 0", "kubernetes", figures.api_cpu),
    Benchmark("api_memory", "api --seconds 1", "kubernetes", figures.api_memory),
    Benchmark("fairness", "fairness --seconds 8", None, figures.fairness),
    Benchmark("small", "scale --nodes 100 --pods 990 --phases none --rest-seconds 20", "kubernetes", figures.small_cluster),
    Benchmark("three_nodes", "scale --nodes 3 --pods 30 --phases none --rest-seconds 20", None, figures.three_nodes),
    Benchmark("failover", "failover", None, figures.failover),
    Benchmark("large", "scale --nodes 5000 --pods 45000 --phases failover,restart --kills 10", None, figures.large_cluster),
    Benchmark("scheduler", "scheduler", None, figures.scheduler),
    Benchmark("http1", "proxy --seconds 4", "nginx", figures.proxy),
    Benchmark("http2", "proxy --seconds 4 --protocol http2", "nginx", figures.proxy),
    # Last, because a benchmark that follows it at once needs more CPU time for the same work.
    Benchmark("pods", "pods", "containerd", figures.pods),
]

"""Runs benchmarks, and keeps their reports so that an interrupted run can resume.

A benchmark has two files: its report NAME.json, and NAME.inputs.json, which says what was measured. The inputs are written
last, so a report without them is from a run that failed or was interrupted.
"""

import json
import os
import subprocess
from pathlib import Path

from .benchmarks import Benchmark
from .environment import Setup, checksum
from .errors import FiguresError
from .figures import Figures, Report


class Runner:
    def __init__(self, setup: Setup, directory: Path) -> None:
        self.setup = setup
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)

    def measure(self, benchmark: Benchmark) -> Figures:
        """Runs the benchmark, unless it has a report for the same inputs."""
        report_file = self._report_file(benchmark)
        inputs_file = report_file.with_suffix(".inputs.json")
        inputs = self._inputs(benchmark)

        if report_file.exists() and inputs_file.exists() and inputs_file.read_text() == inputs:
            print(f"{benchmark.command}: reusing {report_file}")
            return self._figures(benchmark)

        inputs_file.unlink(missing_ok=True)
        report_file.unlink(missing_ok=True)
        self._run(benchmark)

        figures = self._figures(benchmark)
        inputs_file.write_text(inputs)
        return figures

    def report(self, benchmark: Benchmark) -> Report:
        report: Report = json.loads(self._report_file(benchmark).read_text())
        return report

    def _report_file(self, benchmark: Benchmark) -> Path:
        return self.directory / f"{benchmark.name}.json"

    def _inputs(self, benchmark: Benchmark) -> str:
        inputs = {
            "version": self.setup.binary.version,
            "sha256": self.setup.binary.sha256,
            "machine": self.setup.machine,
            "command": benchmark.command,
            "peer": self.setup.peers[benchmark.peer].title if benchmark.peer else None,
        }
        return json.dumps(inputs, indent=2) + "\n"

    def _run(self, benchmark: Benchmark) -> None:
        binary = self.setup.binary
        peer_flags = self.setup.peers[benchmark.peer].flags if benchmark.peer else []
        command = ["scripts/bench.sh", *benchmark.command.split(), *peer_flags, "--json", str(self._report_file(benchmark))]
        print(f"\nrunning {' '.join(command)}")

        # If this process is killed, the signal makes the benchmark remove its processes and data.
        environment = {**os.environ, "RAFTSMAN": str(binary.path)}
        status = subprocess.run(["setpriv", "--pdeathsig", "TERM", *command], env=environment, check=False).returncode
        if status != 0:
            raise FiguresError(f"it exited with status {status}; see its output above")

        if checksum(binary.path) != binary.sha256:
            raise FiguresError(f"{binary.path} was replaced during the run; build nothing meanwhile")

    def _figures(self, benchmark: Benchmark) -> Figures:
        try:
            return {"command": benchmark.command, **benchmark.extract(self.report(benchmark))}
        except (LookupError, TypeError, ValueError) as error:
            path = self._report_file(benchmark)
            raise FiguresError(f"{path} lacks a figure ({error!r}); delete it, and use a binary of this checkout") from error

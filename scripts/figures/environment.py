"""What is measured, and where: the binary, its peers and the machine."""

import hashlib
import os
import platform
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .errors import FiguresError

PEER_VERSION = r"\d+\.\d+\.\d+"


def find_program(name: str) -> Path:
    path = shutil.which(name)
    if path is None:
        raise FiguresError(f"{name} is missing: delete ~/.cache/raftsman/{name} to have it unpacked again")
    return Path(path).absolute()


def read_version(program: Path, flag: str = "--version", pattern: str = PEER_VERSION) -> str:
    result = subprocess.run([program, flag], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)

    version = re.search(pattern, result.stdout)
    if result.returncode != 0 or version is None:
        raise FiguresError(f"'{program} {flag}' printed no version; replace that program: {result.stdout.strip()}")
    return version[0]


def checksum(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def describe_machine() -> str:
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    cpus = len(os.sched_getaffinity(0))

    return f"{cpus} CPUs ({model[1] if model else platform.machine()}), Linux {platform.release()}"


@dataclass(frozen=True)
class Binary:
    path: Path
    # With the commit, as in 0.2.0+1a2b3c4d.
    version: str
    sha256: str

    @classmethod
    def inspect(cls, path: Path) -> "Binary":
        version = read_version(path, pattern=r"(?<=^raftsman )\S+")

        metadata = version.partition("+")[2].split(".")
        if "trial" in metadata:
            raise FiguresError(f"{path} is a trial build: unset RAFTSMAN, or name an optimized build in it")
        if "dirty" in metadata:
            raise FiguresError(f"{path} was built from uncommitted changes: commit them, and build again")

        return cls(path, version, checksum(path))

    @property
    def release(self) -> str:
        return self.version.partition("+")[0]

    def __str__(self) -> str:
        return f"raftsman {self.version} ({self.path}, SHA-256 {self.sha256})"


@dataclass(frozen=True)
class Peer:
    # Its name and version, as the page has them.
    title: str
    # The flags that add it to a benchmark.
    flags: list[str]


@dataclass(frozen=True)
class Setup:
    binary: Binary
    machine: str
    peers: dict[str, Peer]

    @classmethod
    def discover(cls, binary: Path, kubernetes: Path, cni: Path) -> "Setup":
        containerd = find_program("containerd")
        nginx = find_program("nginx")

        peers = {
            "kubernetes": Peer(
                f"Kubernetes {read_version(kubernetes / 'kube-apiserver')} with etcd {read_version(kubernetes / 'etcd')}",
                ["--kubernetes", str(kubernetes)],
            ),
            "containerd": Peer(f"containerd {read_version(containerd)}", ["--containerd", str(containerd), "--cni", str(cni)]),
            "nginx": Peer(f"nginx {read_version(nginx, '-v')}", ["--nginx", str(nginx)]),
        }

        return cls(Binary.inspect(binary), describe_machine(), peers)

"""A local cluster whose hosts each have a data disk that can be detached."""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

SETUP_TIMEOUT = 300
SMALL_DISK = "128m"


def run(*command: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=SETUP_TIMEOUT, check=False)
    if check and result.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))}: {result.stdout}{result.stderr}")
    return result


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + SETUP_TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(1)


def remove(directory: Path) -> None:
    run("rm", "-rf", "--one-file-system", directory)


def copy(source: Path, target: Path) -> None:
    remove(target)
    run("cp", "-ax", "--sparse=always", source, target)


def copy_keys(source: Path, target: Path) -> None:
    """Follows links: a host's keys may lead into `DATA_DIR.keys`."""
    remove(target)
    run("cp", "-a", "--dereference", source, target)


class Cluster:
    def __init__(self, name: str, work: Path) -> None:
        self.name = name
        self.work = work
        self.dir = Path("/var/lib/raftsman") / name
        self.binary = os.environ["RAFTSMAN"]
        self.kubeconfig = self.dir / "admin.kubeconfig"
        self.powered: set[str] = set()

    def host(self, *arguments: str, check: bool = True) -> None:
        run(self.binary, "host", *arguments, "--name", self.name, check=check)

    def resize(self, *arguments: str) -> None:
        """Adds or removes a host. The others keep their configuration, as real hosts do."""
        configs = {file: file.read_text() for file in self.dir.glob("*/config.yaml")}
        self.host(*arguments)

        for file, text in configs.items():
            if file.exists():
                file.write_text(text)

    def client(self, *arguments: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return run(self.binary, *arguments, "--kubeconfig", self.kubeconfig, stdin=stdin, check=False)

    def kubectl(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        options = [f"--kubeconfig={self.kubeconfig}", "--request-timeout=5s"]
        return run("kubectl", *options, *arguments, stdin=stdin, check=False)

    def masters(self) -> list[str]:
        return sorted(config.parent.name for config in self.dir.glob("m[0-9]/config.yaml"))

    def config(self, host: str) -> Path:
        return self.dir / host / "config.yaml"

    def setting(self, host: str, key: str) -> str:
        return re.findall(rf"(?m)^ *{key}: (.*)$", self.config(host).read_text())[0]

    def edit(self, host: str, pattern: str, replacement: str) -> None:
        self.config(host).write_text(re.sub(f"(?m){pattern}", replacement, self.config(host).read_text()))

    def disk(self, host: str) -> Path:
        return self.work / f"{host}.disk"

    def data_dir(self, host: str) -> Path:
        """Outside the host's directory, so that `raftsman down` does not depend on this mount."""
        return self.work / f"{host}.data"

    def unmount(self, below: Path) -> None:
        mount_points = [Path(line.split()[4]) for line in Path("/proc/self/mountinfo").read_text().splitlines()]
        for mount_point in reversed(mount_points):
            if mount_point.is_relative_to(below):
                run("umount", "--lazy", mount_point, check=False)

    def mount(self, host: str) -> None:
        run("mount", "--bind", "--make-private", self.disk(host), self.data_dir(host))

    def power_off(self, host: str) -> None:
        self.host("kill", host)
        self.unmount(self.data_dir(host))
        self.powered.discard(host)

        # All hosts share the machine's boot ID, which a real boot would change.
        state_file = self.disk(host) / "node/fencing.json"
        if state_file.exists():
            boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
            state_file.write_text(state_file.read_text().replace(boot_id, "earlier-boot"))

    def start(self, host: str) -> None:
        """A host may refuse to start; the invariants judge that."""
        self.host("start", host, check=False)
        self.powered.add(host)

    def pid(self, host: str) -> int:
        return int((self.dir / host / "pid").read_text().split()[0])

    def is_running(self, host: str) -> bool:
        try:
            return str(self.config(host)) in Path(f"/proc/{self.pid(host)}/cmdline").read_text()
        except (OSError, IndexError):
            return False

    def add_disk(self, host: str) -> None:
        """Powers a new host off, moves its store to a disk, and keeps a copy of the keys that were issued for it."""
        self.power_off(host)
        home = self.dir / host

        self.disk(host).mkdir(mode=0o700)
        self.data_dir(host).mkdir(mode=0o700)
        for name in ("store", "owner.json"):
            if (home / name).exists():
                shutil.move(home / name, self.disk(host))
        self.edit(host, "^dataDir: .*", f"dataDir: {self.data_dir(host)}")

        issued = self.work / f"{host}.issued"
        copy_keys(home / "pki", issued)
        for name in ("masters.json", "disk.key", "backup.key", "data-dir.json"):
            (issued / name).unlink(missing_ok=True)

    def limit_disk(self, host: str) -> None:
        """Gives a node that is off a small file system, which can be filled."""
        run("mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK},mode=700", "small-disk", self.data_dir(host))
        run("cp", "-a", f"{self.disk(host)}/.", self.data_dir(host))
        run("mount", "--bind", "--make-private", self.data_dir(host), self.disk(host))
        self.unmount(self.data_dir(host))

    def keep_logs(self, parent: Path, transcript: list[str]) -> None:
        directory = parent / f"{self.name}-{time.strftime('%H%M%S')}"
        directory.mkdir(parents=True)

        (directory / "steps").write_text("".join(transcript))
        for log in self.dir.glob("*/log"):
            shutil.copy(log, directory / log.parent.name)
        print(f"  logs: {directory}", file=sys.stderr)

    def down(self) -> None:
        for environment in self.dir.glob("*.env"):
            environment.unlink()
        print(run(self.binary, "down", "--name", self.name, check=False).stderr, end="", file=sys.stderr)
        self.unmount(self.work)

"""The step for `raftsman check --tenants` on a namespace that is not confined."""

import os
import subprocess

from api import TIMEOUT_SECONDS
from lab import Lab


def report(_: Lab) -> None:
    command = [os.environ["RAFTSMAN"], "check", "--tenants", "--namespace", "default"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)

    assert result.returncode == 1, result
    for gap in ["not a tenant", "pods is unlimited", "replace pod web"]:
        assert gap in result.stdout, result.stdout

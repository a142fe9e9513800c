"""The polling loop of all suites."""

import time
from collections.abc import Callable


def wait_until(description: str, condition: Callable[[], object], *, timeout: float | None = 60, interval: float = 0.2) -> None:
    """Times are in seconds. Without a timeout, the condition must limit the wait itself."""
    started_at = time.monotonic()

    while not condition():
        if timeout is not None and time.monotonic() - started_at > timeout:
            raise TimeoutError(f"timed out after {timeout} seconds waiting until {description}")
        time.sleep(interval)

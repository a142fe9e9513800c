"""The small applications' HTTP server: server.py ROLE [OPTION...]"""

import os
import queue
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PORT = 8080
BACKEND_REPLICAS = 2
OPTIONS = sys.argv[2:]
Route = Callable[[str], str]


def fetch(host: str, path: str, timeout: float | None) -> str:
    with closing(HTTPConnection(host, PORT, timeout=timeout)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise ConnectionError(f"{host} responded with {response.status}")
        return response.read().decode()


def fetch_eventually(host: str, path: str) -> str:
    while True:
        with suppress(OSError, HTTPException):
            return fetch(host, path, 1)
        time.sleep(0.2)


def page() -> Route:
    if "slow-start" in OPTIONS:
        time.sleep(10)
    return lambda _: "hello"


def journal() -> Route:
    file = Path("/data/journal")
    file.touch()
    os.fsync(os.open(file.parent, os.O_RDONLY))

    def route(path: str) -> str:
        if path == "/all":
            return file.read_text()

        with file.open("a") as output:
            print(path, file=output, flush=True)
            if "fsync" in OPTIONS:
                os.fsync(output)
        return "stored"

    return route


def shop() -> Route:
    """Shows recommendations if the backend has any."""
    timeout = 0.3 if "timeout" in OPTIONS else None

    def route(path: str) -> str:
        with suppress(OSError, HTTPException):
            return fetch(os.environ["BACKEND_SERVICE_HOST"], path, timeout)
        return "no recommendations"

    return route


def proxy() -> Route:
    addresses: list[str] = []

    def resolve() -> None:
        # If it stopped at the first address, the order in which the backends start would decide which fault breaks it.
        while len(addresses) < BACKEND_REPLICAS or "refresh" in OPTIONS:
            with suppress(OSError):
                addresses[:] = socket.gethostbyname_ex("backend")[2]
            time.sleep(1)

    def route(path: str) -> str:
        for address in addresses.copy():
            with suppress(OSError, HTTPException):
                return fetch(address, path, 0.4)
        raise ConnectionError("no backend responded")

    threading.Thread(target=resolve, daemon=True).start()
    return route


def primary() -> Route:
    """Keeps its entries in memory, and recovers them from its replica."""
    replica = os.environ["REPLICA_SERVICE_HOST"]
    entries = fetch_eventually(replica, "/all").split()
    backlog: queue.Queue[str] = queue.Queue()

    def replicate() -> None:
        while True:
            fetch_eventually(replica, backlog.get())

    def route(path: str) -> str:
        if path == "/all":
            return "\n".join(entries)

        if "synchronous" in OPTIONS:
            fetch(replica, path, 1)
        else:
            # Semi-synchronous. If it never waited, the loss of its node alone would lose a write, but too rarely for a replay.
            try:
                fetch(replica, path, 0.5)
            except (OSError, HTTPException):
                backlog.put(path)
        entries.append(path)
        return "stored"

    threading.Thread(target=replicate, daemon=True).start()
    return route


def serve(route: Route) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                body = b"ready" if self.path == "/ready" else route(self.path).encode()
            except (OSError, HTTPException) as error:
                self.send_error(503, explain=str(error))
                return

            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    ThreadingHTTPServer(("", PORT), Handler).serve_forever()


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
roles = {"page": page, "journal": journal, "shop": shop, "proxy": proxy, "primary": primary}
serve(roles[sys.argv[1]]())

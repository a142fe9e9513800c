"""The Kubernetes API client of all suites."""

import base64
import json
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from connection import Connection

# As Go encodes, because kube-apiserver compares raw JSON fields by their bytes.
canonical_json = json.JSONEncoder(separators=(",", ":"), sort_keys=True, ensure_ascii=False, check_circular=False).encode

MERGE_PATCH = "merge-patch+json"
# Well below the 30 seconds after which raftsman closes an idle connection.
MAX_IDLE_SECONDS = 10


@dataclass
class Response:
    code: int
    body: Any
    warnings: list[str]


class Server:
    def __init__(self, kubeconfig: str) -> None:
        command = ["kubectl", "--kubeconfig", kubeconfig, "config", "view", "--flatten", "--minify", "--output=json"]
        config = json.loads(subprocess.check_output(command))
        cluster = config["clusters"][0]["cluster"]
        user = config["users"][0]["user"]

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
        self.headers = {"User-Agent": "differential", "Accept": "application/json"}
        if "token" in user:
            self.headers["Authorization"] = f"Bearer {user['token']}"
        else:
            with tempfile.NamedTemporaryFile(buffering=0) as chain:
                for key in ("client-certificate-data", "client-key-data"):
                    chain.write(base64.b64decode(user[key]) + b"\n")
                context.load_cert_chain(chain.name)

        self.url = cluster["server"]
        self.context = context
        self.connection: Connection | None = None
        self.sent_at = 0.0

    def disconnect(self) -> None:
        """The next request connects again."""
        if self.connection:
            self.connection.close()
        self.connection = None

    def send(self, method: str, path: str, body: Any = None, media_type: str = "json", accept: str = "json") -> Response:
        """Code 0 means that the server closed the connection, as it may after a panic."""
        encoded = b"" if body is None else canonical_json(body).encode()
        media_types = {"Content-Type": f"application/{media_type}", "Accept": f"application/{accept}"}

        # A connection is idle while the other server is slow. Retrying a dropped request instead would hide a panic.
        now = time.monotonic()
        if now - self.sent_at > MAX_IDLE_SECONDS:
            self.disconnect()
        self.sent_at = now

        self.connection = self.connection or Connection(self.url, self.context, timeout=90)
        self.connection.write_request(method, path, self.headers | media_types, encoded)

        try:
            code, headers = self.connection.read_head()
        except ConnectionResetError:
            self.disconnect()
            return Response(0, {}, [])

        text = b"".join(self.connection.read_body(headers)).decode()
        if "close" in headers["connection"]:
            self.disconnect()

        parsed = json.loads(text) if text.startswith("{") else {"message": text}
        return Response(code, parsed, headers["warning"])

    def require(self, method: str, path: str, body: Any = None, *, patch_type: str = MERGE_PATCH, tolerated: int | None = None) -> Any:
        """Sends a request whose result is not compared, and returns its body. Fails on any error but the tolerated code."""
        media_type = patch_type if method == "PATCH" else "json"
        response = self.send(method, path, body, media_type)
        if response.code not in (200, 201, 202, tolerated):
            raise RuntimeError(f"{method} {self.url}{path} {json.dumps(body)}: {response.code} {response.body}")

        return response.body

    def create_if_absent(self, path: str, body: Any) -> None:
        self.require("POST", path, body, tolerated=HTTPStatus.CONFLICT)

    def version(self) -> str:
        """Such as `1.36`."""
        version = self.require("GET", "/version")
        return f"{version['major']}.{version['minor']}"

    def watch(self, path: str) -> Iterator[Any]:
        """Yields the events of a watch, which has a connection of its own."""
        connection = Connection(self.url, self.context, timeout=None)
        connection.write_request("GET", path, self.headers, b"")
        _, headers = connection.read_head()

        partial_line = b""
        for chunk in connection.read_body(headers):
            *lines, partial_line = (partial_line + chunk).split(b"\n")
            yield from map(json.loads, lines)

"""A persistent HTTP/1.1 connection. `http.client` needs more CPU time to parse a response's headers than raftsman needs to answer."""

import socket
import ssl
from collections import defaultdict
from collections.abc import Iterator
from urllib.parse import urlsplit

Headers = dict[str, list[str]]


class Connection:
    def __init__(self, url: str, context: ssl.SSLContext, timeout: float | None) -> None:
        address = urlsplit(url)
        plain = socket.create_connection((address.hostname, address.port), timeout)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        self.authority = address.netloc
        self.socket = context.wrap_socket(plain, server_hostname=address.hostname)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def write_request(self, method: str, path: str, headers: dict[str, str], body: bytes) -> None:
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self.authority}", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]

        self.socket.sendall("\r\n".join(lines).encode() + b"\r\n\r\n" + body)

    def read_head(self) -> tuple[int, Headers]:
        """Returns the status code, and the headers by their lowercase names."""
        status_line = self.reader.readline()
        if not status_line:
            raise ConnectionResetError(f"{self.authority} closed the connection without a response")

        headers: Headers = defaultdict(list)
        while line := self.reader.readline().strip():
            name, _, value = line.decode().partition(":")
            headers[name.lower()].append(value.strip())

        return int(status_line.split()[1]), headers

    def read_body(self, headers: Headers) -> Iterator[bytes]:
        if "content-length" in headers:
            yield self.reader.read(int(headers["content-length"][0]))
            return

        while size := int(self.reader.readline(), 16):
            yield self.reader.read(size)
            self.reader.readline()
        self.reader.readline()

"""An HTTP/1 client and backend that send bytes unchanged and record what arrives."""

import re
import socket
import socketserver
import threading
import zlib
from contextlib import suppress
from io import BufferedIOBase

import http_cases
from http_cases import Case

Observation = dict[str, str]

# Each proxy frames messages and identifies itself in its own way.
UNCOMPARED_HEADERS = {"connection", "content-length", "transfer-encoding", "date", "server"}
# Neither proxy writes these itself, so their names must keep their spelling.
SPELLED_HEADERS = {"x-a", "x-b", "soapaction", "etag", "www-authenticate"}
TIMEOUT_SECONDS = 20


def read_line(stream: BufferedIOBase) -> str:
    line = stream.readline()
    if not line:
        raise EOFError
    return line.decode("latin-1").rstrip("\r\n")


def read_headers(stream: BufferedIOBase) -> dict[str, str]:
    values: dict[str, list[str]] = {}
    while line := read_line(stream):
        name, _, value = line.partition(":")
        value = value.strip(" \t")
        if name.lower() in SPELLED_HEADERS:
            value = f"{name}: {value}"
        elif name.lower() == "x-request-id":
            value = re.sub(r"^[0-9a-f]{32}$", "generated", value)
        values.setdefault(name.lower(), []).append(value)

    return {name: "\n".join(lines) for name, lines in values.items()}


def read_body(stream: BufferedIOBase, headers: dict[str, str], default_length: int) -> str:
    """Returns a digest. A length of -1 reads to the end of the stream."""
    if "transfer-encoding" in headers:
        body = b""
        while size := int(read_line(stream).partition(";")[0], 16):
            body += stream.read(size)
            read_line(stream)
        read_headers(stream)
    else:
        length = int(headers.get("content-length", default_length))
        body = stream.read(length)
        if len(body) < length:
            raise EOFError

    return f"{len(body)} bytes, CRC {zlib.crc32(body):x}"


def compared_headers(side: str, headers: dict[str, str]) -> Observation:
    return {f"{side} {name}": value for name, value in headers.items() if name not in UNCOMPARED_HEADERS}


class Backend:
    """Listens on one port for each route. It serves one case at a time."""

    def __init__(self) -> None:
        self.case: Case = ()
        self.received: Observation = {}

    def listen(self, route: str) -> int:
        backend = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                with suppress(EOFError, ConnectionError), self.request.makefile("rb") as stream:
                    backend.serve(route, self.request, stream)

        server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server.server_address[1]

    def serve(self, route: str, connection: socket.socket, stream: BufferedIOBase) -> None:
        while True:
            method, _, target = read_line(stream).partition(" ")
            headers = read_headers(stream)
            body = read_body(stream, headers, 0)

            case = self.case
            self.received = {"route": route, "method": method, "target": target.removesuffix(" HTTP/1.1"), "body": body}
            self.received |= compared_headers("header", headers) | {"length": headers.get("content-length", "none")}

            connection.sendall(http_cases.reply(case))
            if http_cases.reply_closes(case):
                return


def read_response(stream: BufferedIOBase, method: str) -> Observation:
    status = "100"
    while status == "100":
        status = read_line(stream).split(" ")[1]
        headers = read_headers(stream)

    # The text of a proxy's own responses may differ.
    if "x-backend" not in headers:
        return {"status": status, "location": headers.get("location", "")}

    observation = {"status": "forwarded", "reply-status": status} | compared_headers("reply-header", headers)
    if status in ("204", "304"):
        return observation
    if method == "HEAD":
        return observation | {"reply-length": headers.get("content-length", "none")}
    return observation | {"reply-body": read_body(stream, headers, -1)}


def exchange(port: int, backend: Backend, case: Case) -> Observation:
    """Sends a case through the proxy on a loopback port. Returns what the backend and the client received."""
    backend.case = case
    backend.received = {}

    with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as stream:
        # A proxy may respond and close before it has read the request.
        with suppress(ConnectionError):
            connection.sendall(http_cases.request(case))

        try:
            response = read_response(stream, http_cases.last(case, "method"))
        except (EOFError, ConnectionError):
            response = {"status": "closed"}
        except TimeoutError:
            response = {"status": "timeout"}

    return backend.received | response

"""Runs nginx and the gateway with the same routes. The ports are fixed, so use it under scripts/isolate.sh."""

import json
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from http_wire import Backend
from polling import wait_until

NGINX_PORT = 18080
GATEWAY_PORT = 18081


@dataclass
class Route:
    """One Ingress, and the directives into which ingress-nginx translates its annotations."""

    name: str
    host: str
    path: str
    path_type: str = "Prefix"
    annotations: dict[str, str] = field(default_factory=dict)
    directives: str = ""

    def locations(self) -> list[str]:
        if "rewrite-target" in self.annotations:
            return [f'~* "^{self.path}"']
        if self.path_type == "Exact":
            return [f"= {self.path}"]
        if self.path_type == "Prefix" and not self.path.endswith("/"):
            return [f"{self.path}/", f"= {self.path}"]
        return [self.path]


def rewrite(name: str, path: str, target: str) -> Route:
    return Route(name, "rewrite.test", path, "ImplementationSpecific", {"rewrite-target": target}, f'rewrite "(?i){path}" {target} break;')


ROUTES = [
    Route("root", "paths.test", "/"),
    Route("app", "paths.test", "/app"),
    Route("nested", "paths.test", "/app/v1"),
    Route("directory", "paths.test", "/dir/"),
    Route("reserved", "paths.test", "/@me"),
    Route("exact", "paths.test", "/exact", "Exact"),
    Route("text", "paths.test", "/text", "ImplementationSpecific"),
    Route("private", "paths.test", "/private", "Prefix", {"allowlist-source-range": "192.0.2.0/24"}, "allow 192.0.2.0/24; deny all;"),
    Route("small", "paths.test", "/small", "Prefix", {"proxy-body-size": "1k"}, "client_max_body_size 1k;"),
    Route("moved", "paths.test", "/moved", "Prefix", {"permanent-redirect": "https://a.test$request_uri"}, "return 301 https://a.test$request_uri;"),
    Route("wildcard", "*.wild.test", "/"),
    # Longest first, as ingress-nginx orders them.
    rewrite("strip", "/app(/|$)(.*)", "/$2"),
    rewrite("query", "/text/(.*)", "/find?name=$1"),
    rewrite("fixed", "/exact", "/fixed"),
    rewrite("prepend", "/(.*)", "/base/$1"),
]

# The defaults of ingress-nginx, without the headers that docs/ingress.md lists as not sent.
NGINX_SETTINGS = """
access_log off;
client_body_temp_path body;
proxy_temp_path proxy;
fastcgi_temp_path fastcgi;
uwsgi_temp_path uwsgi;
scgi_temp_path scgi;

port_in_redirect off;
proxy_http_version 1.1;
proxy_buffering off;
proxy_buffer_size 4k;
proxy_redirect off;

map $http_upgrade $connection_upgrade { default upgrade; "" ""; }
map $http_host $best_http_host { default $http_host; "" $host; }
map $http_x_request_id $req_id { default $http_x_request_id; "" $request_id; }
proxy_set_header Host $best_http_host;
proxy_set_header Upgrade $http_upgrade;
proxy_set_header Connection $connection_upgrade;
proxy_set_header X-Forwarded-For $remote_addr;
proxy_set_header X-Forwarded-Host $best_http_host;
proxy_set_header X-Forwarded-Proto $scheme;
proxy_set_header X-Forwarded-Scheme $scheme;
proxy_set_header X-Forwarded-Port 80;
proxy_set_header X-Scheme $scheme;
proxy_set_header X-Real-IP $remote_addr;
proxy_set_header X-Request-ID $req_id;
proxy_set_header Proxy "";
"""


def nginx_config(ports: dict[str, int]) -> str:
    lines = ["daemon off; master_process off; pid nginx.pid; error_log stderr emerg; events {}", "http {", NGINX_SETTINGS]
    lines += [f"upstream {name} {{ server 127.0.0.1:{port}; keepalive 4; }}" for name, port in ports.items()]
    lines.append(f"server {{ listen 127.0.0.1:{NGINX_PORT} default_server; return 404; }}")

    for host in sorted({route.host for route in ROUTES}):
        server_name = r"~^[\w-]+" + host[1:].replace(".", r"\.") + "$" if host.startswith("*") else host
        lines.append(f"server {{ listen 127.0.0.1:{NGINX_PORT}; server_name {server_name};")
        for route in ROUTES:
            if route.host == host:
                lines += [f"location {match} {{ {route.directives} proxy_pass http://{route.name}; }}" for match in route.locations()]
        lines.append("}")

    return "\n".join([*lines, "}"])


def gateway_objects(ports: dict[str, int]) -> Iterator[dict[str, Any]]:
    yield {
        "kind": "IngressClass",
        "metadata": {"name": "nginx", "annotations": {"raftsman.io/ingress-defaults": "nginx"}},
        "spec": {"controller": "raftsman.io/ingress"},
    }

    for route in ROUTES:
        metadata = {"name": route.name, "namespace": "default"}
        annotations = {f"nginx.ingress.kubernetes.io/{name}": value for name, value in route.annotations.items()}
        path = {"path": route.path, "pathType": route.path_type, "backend": {"service": {"name": route.name, "port": {"number": 80}}}}

        yield {"kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}]}}
        yield {
            "kind": "EndpointSlice",
            "metadata": metadata | {"labels": {"kubernetes.io/service-name": route.name}},
            "addressType": "IPv4",
            "ports": [{"port": ports[route.name]}],
            "endpoints": [{"addresses": ["127.0.0.1"]}],
        }
        yield {
            "kind": "Ingress",
            "metadata": metadata | {"annotations": annotations},
            "spec": {"ingressClassName": "nginx", "rules": [{"host": route.host, "http": {"paths": [path]}}]},
        }


def is_ready(port: int) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), 10) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: paths.test\r\n\r\n")
            return connection.recv(1024).startswith(b"HTTP/1.1 200")
    except ConnectionError:
        return False


@contextmanager
def serving(command: list[str], port: int) -> Iterator[None]:
    def has_started() -> bool:
        if process.poll() is not None:
            raise RuntimeError(f"{command[0]} exited with status {process.returncode}; see the output above")
        return is_ready(port)

    with subprocess.Popen(command) as process:
        try:
            wait_until(f"{command[0]} serves port {port}", has_started)
            yield
        finally:
            process.kill()


@contextmanager
def running(nginx: str, raftsman: str, backend: Backend) -> Iterator[None]:
    ports = {route.name: backend.listen(route.name) for route in ROUTES}

    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "nginx.conf").write_text(nginx_config(ports))
        Path(directory, "objects.yaml").write_text("\n---\n".join(map(json.dumps, gateway_objects(ports))))

        gateway = [raftsman, "gateway", f"--objects={directory}/objects.yaml", f"--http=80:{GATEWAY_PORT}", "--workers=1", "--access-log=off"]
        with serving([nginx, "-e", "stderr", "-p", directory, "-c", "nginx.conf"], NGINX_PORT), serving(gateway, GATEWAY_PORT):
            yield

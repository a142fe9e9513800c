"""A tenant's image cannot use another namespace's private layer by naming its digests."""

import base64
import hashlib
import json
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from api import Client, Json, collection
from bystander import pod
from lab import Lab

AUTH = base64.b64encode(b"owner:password").decode()
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
# An empty tar archive.
LAYER = bytes(3072)


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def descriptor(kind: str, content: bytes) -> Json:
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest(content), "size": len(content)}


def image_metadata(repository: str, architecture: str) -> dict[str, bytes]:
    """The manifest and configuration of an image of LAYER, by URL path."""
    rootfs = {"type": "layers", "diff_ids": [digest(LAYER)]}
    config = json.dumps({"author": repository, "architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs}).encode()

    parts = {"config": descriptor("config.v1+json", config), "layers": [descriptor("layer.v1.tar", LAYER)]}
    manifest = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, **parts}).encode()
    return {f"/v2/{repository}/manifests/1": manifest, f"/v2/{repository}/blobs/{digest(config)}": config}


def registry(address: str, architecture: str) -> ThreadingHTTPServer:
    """Only the repository `private` has the layer, and it needs a password."""
    files = image_metadata("private", architecture) | image_metadata("copy", architecture)
    files[f"/v2/private/blobs/{digest(LAYER)}"] = LAYER

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.startswith("/v2/private/") and self.headers["Authorization"] != f"Basic {AUTH}":
                self.respond(401, b"")
            elif self.path in files:
                self.respond(200, files[self.path])
            else:
                self.respond(404, b"")

        def log_message(self, *_arguments: object) -> None:
            """A failure shows the Events of the pull instead."""

        def respond(self, status: int, body: bytes) -> None:
            self.send_response(status)
            self.send_header("WWW-Authenticate", 'Basic realm="registry"')
            self.send_header("Content-Type", MANIFEST_TYPE)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    return ThreadingHTTPServer((address, 80), Handler)


def expect_pull(lab: Lab, client: Client, image: str, event: str) -> None:
    body = pod("digests")
    body["spec"]["containers"][0]["image"] = image
    body["spec"]["imagePullSecrets"] = [{"name": "registry"}]

    path = collection(client.user, "pods")
    client.create(path, "digests", body).json()
    lab.await_text(collection(client.user, "events") + "?fieldSelector=involvedObject.name%3Ddigests", event)
    client.send("DELETE", f"{path}/digests").json()


def digests(lab: Lab) -> None:
    # A local cluster lists its bridge in insecureRegistries, so tenants may pull from it.
    [route] = json.loads(lab.on_host("n1", "ip", "-json", "route", "show", "default"))
    bridge = route["gateway"]
    architecture = lab.admin.get("/api/v1/nodes/n1")["status"]["nodeInfo"]["architecture"]

    owner = lab.bystander.client
    credentials = json.dumps({"auths": {bridge: {"auth": AUTH}}})
    secret = {"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": credentials}}
    owner.create(collection(owner.user, "secrets"), "registry", secret).json()

    with registry(bridge, architecture) as server, ThreadPoolExecutor() as thread:
        thread.submit(server.serve_forever)
        try:
            expect_pull(lab, owner, f"{bridge}/private:1", '"Pulled"')
            expect_pull(lab, lab.tenant, f"{bridge}/copy:1", f"content {digest(LAYER)}")
        finally:
            server.shutdown()

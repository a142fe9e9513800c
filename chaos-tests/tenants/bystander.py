"""The second tenant, whose work must succeed whatever the first one does."""

import http.client
import threading
from contextlib import closing

from api import IMAGE, TIMEOUT_SECONDS, Client, Json, await_success, collection, run
from generator import ingress

HOST = "quiet.test"


def pod(app: str) -> Json:
    script = f"echo started {app}; echo quiet >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}


class Bystander:
    def __init__(self, client: Client, gateway: str) -> None:
        self.client = client
        self.namespace = client.user
        self.gateway = gateway
        self.rounds = 0

    def deploy(self) -> None:
        deployment = {"spec": {"selector": {"matchLabels": {"app": "rolled"}}, "template": pod("rolled")}}
        for resource, body in [
            ("pods", pod("web")),
            ("services", {"spec": {"selector": {"app": "web"}, "ports": [{"port": 8080}]}}),
            ("ingresses.networking.k8s.io", ingress(HOST, ["/"], "web")),
            ("deployments.apps", deployment),
        ]:
            self.client.create(collection(self.namespace, resource), "web", body).json()

        for check in [self.request, self.look_up, self.search_logs]:
            await_success(check)

    def kubectl(self, *arguments: str) -> str:
        return run("kubectl", "--namespace", self.namespace, "--as", self.client.user, *arguments)

    def request(self, host: str = HOST) -> None:
        with closing(http.client.HTTPConnection(self.gateway, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", "/", headers={"Host": host})
            response = connection.getresponse()
            assert response.read() == b"quiet\n", f"another response from the gateway: {response.status}"

    def publish(self, name: str) -> None:
        """Returns once the gateway has planned this and all earlier Ingresses."""
        host = f"{name}.{HOST}"
        self.client.create(collection(self.namespace, "ingresses.networking.k8s.io"), name, ingress(host, ["/"], "web")).json()
        await_success(lambda: self.request(host))

    def look_up(self) -> None:
        assert self.kubectl("exec", "web", "--", "wget", "-qO-", "http://web:8080/") == "quiet\n"

    def search_logs(self) -> None:
        response = self.client.send("GET", f"/raftsman/v1/logs?namespace={self.namespace}&pod=web")
        assert "started web" in response.text, f"log search: {response}"

    def roll_out(self) -> None:
        patch = {"spec": {"template": {"metadata": {"annotations": {"round": str(self.rounds)}}}}}
        self.client.send("PATCH", collection(self.namespace, "deployments.apps") + "/web", patch).json()
        self.kubectl("rollout", "status", "deployment/web", f"--timeout={TIMEOUT_SECONDS}s")

    def work(self) -> None:
        self.rounds += 1
        self.request()
        self.look_up()
        self.search_logs()
        self.roll_out()

    def work_until(self, finished: threading.Event) -> None:
        """The last round begins after the event, when the other tenant is at its limit."""
        while not finished.wait(2):
            self.work()
        self.work()

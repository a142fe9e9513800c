"""Steps that take a tenant to its limits on a node."""

import socket
import time
from contextlib import suppress
from pathlib import Path

from api import await_success, collection, run
from bystander import pod
from lab import Lab, socket_in

QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\x0akubernetes\7default\3svc\7cluster\5local\0\0\1\0\1"


def pids(lab: Lab) -> None:
    body = pod("forks")
    script = "(for i in $(seq 4100); do sleep 600 & done); exec sleep 600"
    body["spec"]["containers"][0].update(command=["sh", "-c", script], resources={"limits": {"memory": "2Gi"}})
    lab.start_pod(lab.tenant.user, "forks", body)

    path = collection(lab.tenant.user, "pods") + "/forks"
    lab.await_text(f"{path}/log", "Resource temporarily unavailable")
    lab.bystander.look_up()
    lab.tenant.send("DELETE", path).json()


def dns(lab: Lab) -> None:
    server = run("kubectl", "exec", "web", "--", "awk", "/^nameserver/ { print $2 }", "/etc/resolv.conf").split()[0]

    def is_refused(namespace: str) -> bool:
        with socket_in(lab.pod_netns(namespace), socket.SOCK_DGRAM) as client:
            client.connect((server, 53))
            with suppress(ConnectionRefusedError):
                for _ in range(10_000):
                    client.send(QUERY)
                return False
        return True

    assert not is_refused("default")
    assert is_refused(lab.tenant.user), "the tenant's queries were not limited"


def conntrack(lab: Lab) -> None:
    def count() -> int:
        return int(lab.on_host("n1", "cat", "/proc/sys/net/netfilter/nf_conntrack_count"))

    target = lab.web("default")["status"]["podIP"]

    # On a busy machine, the first entries would expire before the last are added.
    lab.on_host("n1", "sh", "-c", "echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout")
    before = count()
    start = time.thread_time()

    with socket_in(lab.pod_netns(lab.tenant.user), socket.SOCK_DGRAM) as client:
        for port in range(1, 11_000):
            client.sendto(b"x", (target, port))
            # Stays below the rate limit, so that only the limit on the total applies.
            if port % 100 == 0:
                time.sleep(0.11)

    added = count() - before
    print(f"        {added} entries, for {time.thread_time() - start:.1f} s of CPU time")
    assert 4000 < added < 9000, f"the tenant added {added} entries"


def storage(lab: Lab) -> None:
    body = pod("deleted")
    script = "exec 3>/tmp/file; rm /tmp/file; head -c 33554432 /dev/zero >&3; exec sleep 600"
    body["spec"]["containers"][0].update(command=["sh", "-c", script], resources={"limits": {"ephemeral-storage": "16Mi"}})

    path = collection(lab.tenant.user, "pods")
    lab.tenant.create(path, "deleted", body).json()
    lab.await_text(f"{path}/deleted", "Evicted")


def layers(lab: Lab) -> None:
    body = pod("ended")
    [container] = body["spec"]["containers"]
    container["resources"] = {"limits": {"ephemeral-storage": "4Mi"}}
    writer = {**container, "command": ["sh", "-c", "head -c 3500000 /dev/zero >/file"]}
    body["spec"]["initContainers"] = [{**writer, "name": f"writer-{index}"} for index in range(8)]

    path = collection(lab.tenant.user, "pods")
    uid = lab.tenant.create(path, "ended", body).json()["metadata"]["uid"]
    lab.await_text(f"{path}/ended", "running and ended containers")

    def check_freed() -> None:
        [containers] = Path(f"/var/lib/raftsman/{lab.cluster}/n1").glob(f"**/pods/{uid}/containers")
        assert not list(containers.glob("*/upper")), "the evicted pod keeps its files"

    await_success(check_freed)

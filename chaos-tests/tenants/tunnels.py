"""No pod reaches a tunnel's port on a node of its own or another cluster. Run it with `scripts/test.sh tenants`."""

import os
import re
import socket
import sys
from functools import partial
from pathlib import Path

from api import administrator, await_success, collection, run
from bystander import pod
from lab import socket_in, web_netns
from main import passes

BACKEND_PORTS = {"host-gw": [], "vxlan": [8472], "tunnel": [51821], "wireguard": [51820]}
# The tunnel between clusters, and VXLAN's default port.
FEDERATION_PORTS = [51822, 8472]
MEMBER_VXLAN_PORT = 4789
OPEN_PORT = 9999

# Records the ports at which a datagram of one byte has passed all other filters.
RECORDER = """
table ip arrivals; delete table ip arrivals
table ip arrivals {
  set ports { type inet_service; flags dynamic; }
  chain input { type filter hook input priority 1000; udp length 9 add @ports { udp dport }; }
}
"""


def check_closed(sender: Path, cluster: str, node: str, ports: list[int]) -> None:
    kubeconfig = f"--kubeconfig=/var/lib/raftsman/{cluster}/admin.kubeconfig"
    address = run("kubectl", kubeconfig, "get", "node", node, "-o", 'jsonpath={.status.addresses[?(@.type=="InternalIP")].address}')

    nft = partial(run, "ip", "netns", "exec", f"{cluster}-{node}", "nft")
    nft(RECORDER)

    with socket_in(sender, socket.SOCK_DGRAM) as client:
        for port in [*ports, OPEN_PORT]:
            client.sendto(b"x", (address, port))

    await_success(lambda: nft(f"get element ip arrivals ports {{ {OPEN_PORT} }}"))
    arrivals = nft("list set ip arrivals ports")
    assert not any(str(port) in arrivals for port in ports), f"the pod reached a tunnel on {cluster}-{node}: {arrivals}"


def set_backend(cluster: str, backend: str) -> None:
    run(os.environ["RAFTSMAN"], "up", "--name", cluster, "--backend", backend, "--image-dir", "/nonexistent")


def use_custom_vxlan(cluster: str) -> None:
    """`raftsman up` has no flag for the port, and writes the hosts' configuration from this file."""
    plan = Path(f"/var/lib/raftsman/{cluster}/cluster.yaml")
    plan.write_text(plan.read_text().replace("\nnetwork:\n", f"\nnetwork:\n  overlay: {{ vxlanPort: {MEMBER_VXLAN_PORT} }}\n"))
    set_backend(cluster, "vxlan")

    devices = run("ip", "-netns", f"{cluster}-n1", "-details", "link", "show", "type", "vxlan")
    assert f"dstport {MEMBER_VXLAN_PORT}" in devices, devices


def request_wireguard(cluster: str) -> None:
    """Nodes whose kernel lacks WireGuard keep their backend, but install the same rules for its port."""
    config = Path(f"/var/lib/raftsman/{cluster}/m1/config.yaml")

    run(os.environ["RAFTSMAN"], "host", "stop", "m1", "--name", cluster)
    config.write_text(re.sub(r"(?m)^  backend: .*", "  backend: wireguard", config.read_text()))
    run(os.environ["RAFTSMAN"], "host", "start", "m1", "--name", cluster)


def has_wireguard() -> bool:
    try:
        run("unshare", "--net", "ip", "link", "add", "probe", "type", "wireguard")
    except AssertionError:
        return False
    return True


def main(hub: str, member: str) -> None:
    use_custom_vxlan(member)

    # Not a tenant's pod, which reaches no UDP port of a host.
    admin = administrator(Path(os.environ["STAGE_DIR"]))
    uid = admin.create(collection("default", "pods"), "web", pod("web")).json()["metadata"]["uid"]
    await_success(lambda: web_netns(uid))

    def check_backend(backend: str) -> None:
        set_backend(hub, backend)
        for cluster, node in [(member, "n1"), (hub, "n1"), (hub, "n2")]:
            check_closed(web_netns(uid), cluster, node, BACKEND_PORTS[backend] + FEDERATION_PORTS)

    def check_custom_port() -> None:
        # The member's report reaches the hub's nodes asynchronously.
        await_success(lambda: check_closed(web_netns(uid), member, "n1", [MEMBER_VXLAN_PORT]))

    def check_wireguard_rules() -> None:
        request_wireguard(hub)
        for node in ["n1", "n2"]:
            await_success(partial(check_closed, web_netns(uid), hub, node, BACKEND_PORTS["wireguard"]))

    backends = [backend for backend in BACKEND_PORTS if backend != "wireguard" or has_wireguard()]
    results = [passes(backend, partial(check_backend, backend)) for backend in backends]
    results.append(passes("custom port", check_custom_port))

    if "wireguard" not in backends:
        results.append(passes("wireguard's port, without the device that this kernel lacks", check_wireguard_rules))

    sys.exit(not all(results))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])

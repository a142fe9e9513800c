//! No pod reaches a tunnel's port on a node of its own or another cluster. The step has a federation of its own.

use super::TIMEOUT;
use super::manifests::web_pod;
use super::netns::{Netns, on_host};
use super::testbed::MASTER;
use super::user::User;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::federation::{run_up, up};
use anyhow::{Context, Result, ensure};
use std::fs;

const HUB_NAME: &str = "tunnels";
const NODES: [&str; 2] = ["n1", "n2"];

const VXLAN_PORT: u16 = 8472;
const MEMBER_VXLAN_PORT: u16 = 4789;
const WIREGUARD_PORT: u16 = 51820;
const TUNNEL_PORT: u16 = 51821;
/// The tunnel between clusters.
const FEDERATION_PORT: u16 = 51822;
/// No filter covers it, so its datagram shows that those before it have been handled.
const OPEN_PORT: u16 = 9999;

/// Records the ports at which a datagram of one byte has passed all other filters.
const RECORDER: &str = "
table ip arrivals; delete table ip arrivals
table ip arrivals {
  set ports { type inet_service; flags dynamic; }
  chain input { type filter hook input priority 1000; udp length 9 add @ports { udp dport }; }
}";

/// A cluster, and the network namespace of one of its pods.
struct Site<'a> {
    cluster: &'a Cluster,
    pod: Netns,
}

impl<'a> Site<'a> {
    fn new(cluster: &'a Cluster) -> Result<Self> {
        // Not a tenant's pod, which reaches no UDP port of a host.
        let admin = User::administrator(cluster, "default")?;
        admin.start_pod("web", web_pod("web"))?;

        Ok(Self { cluster, pod: Netns::of_web_pod(&admin)? })
    }
}

pub fn are_closed_to_pods(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let hub = Cluster { name: HUB_NAME.to_owned(), ..c.clone() };
    let member = Cluster { name: format!("{HUB_NAME}-2"), ..c.clone() };

    let result = up(&hub, "--federation 2 --masters 1 --nodes 2")
        .and_then(|()| check_backends(&hub, &member).with_context(|| hub.diagnostics()));
    let down = hub.raftsman(&format!("down --name {HUB_NAME}"))?.ok();

    result.and(down.map(drop))
}

fn check_backends(hub: &Cluster, member: &Cluster) -> Result<()> {
    use_custom_vxlan(member)?;
    let hub = Site::new(hub)?;
    let member = Site::new(member)?;

    // Each cluster learns the other's VXLAN port from an asynchronous report.
    wait_until_closed(&hub, &member, MEMBER_VXLAN_PORT)?;
    wait_until_closed(&member, &hub, VXLAN_PORT)?;

    for (backend, ports) in [("host-gw", &[][..]), ("vxlan", &[VXLAN_PORT]), ("tunnel", &[TUNNEL_PORT])] {
        up(hub.cluster, &format!("--backend {backend}"))?;
        check_federation(&hub, &member, ports).context(backend)?;
    }

    let switched = run_up(hub.cluster, "--backend wireguard")?;
    if switched.code == 0 {
        return check_federation(&hub, &member, &[WIREGUARD_PORT]).context("wireguard");
    }

    switched.expect_failure("this kernel has no WireGuard")?;
    println!("        this kernel has no WireGuard: its port is tested without the device");
    request_wireguard(hub.cluster)?;
    wait_until_closed(&hub, &hub, WIREGUARD_PORT)
}

/// `raftsman up` has no flag for the port, and writes the hosts' configuration from this file.
fn use_custom_vxlan(c: &Cluster) -> Result<()> {
    let plan = c.dir().join("cluster.yaml");
    let network = format!("\nnetwork:\n  overlay: {{ vxlanPort: {MEMBER_VXLAN_PORT} }}\n");
    fs::write(&plan, fs::read_to_string(&plan)?.replace("\nnetwork:\n", &network))?;
    up(c, "--backend vxlan")?;

    let devices = on_host(c, "n1", "ip -details link show type vxlan")?;
    ensure!(devices.contains(&format!("dstport {MEMBER_VXLAN_PORT}")), "the member uses another port: {devices}");
    Ok(())
}

/// Nodes whose kernel lacks WireGuard keep their backend, but install the same rules for its port.
fn request_wireguard(c: &Cluster) -> Result<()> {
    let file = c.dir().join(MASTER).join("config.yaml");
    c.host("stop", MASTER)?;

    let config = fs::read_to_string(&file)?;
    let backend = config.lines().find(|line| line.starts_with("  backend: ")).context("the master has no backend")?;
    fs::write(&file, config.replace(backend, "  backend: wireguard"))?;

    c.host("start", MASTER)
}

/// A cluster's VXLAN port is closed to the other cluster's pods with any backend.
fn check_federation(hub: &Site<'_>, member: &Site<'_>, backend_ports: &[u16]) -> Result<()> {
    let ports = [backend_ports, &[FEDERATION_PORT]].concat();

    check_closed(hub, hub, &ports)?;
    check_closed(hub, member, &[&ports[..], &[MEMBER_VXLAN_PORT]].concat())?;
    check_closed(member, hub, &[FEDERATION_PORT, VXLAN_PORT])
}

fn wait_until_closed(from: &Site<'_>, to: &Site<'_>, port: u16) -> Result<()> {
    let is_closed = || check_closed(from, to, &[port]).map(|()| true);

    to.cluster.wait(&format!("port {port} is closed"), TIMEOUT, is_closed).map(drop)
}

fn check_closed(from: &Site<'_>, to: &Site<'_>, ports: &[u16]) -> Result<()> {
    let checked = NODES.into_iter().try_for_each(|node| check_node(&from.pod, to.cluster, node, ports));

    checked.with_context(|| format!("from a pod in {} to the ports {ports:?}", from.cluster.name))
}

fn check_node(pod: &Netns, c: &Cluster, node: &str, ports: &[u16]) -> Result<()> {
    let address = c.address(node)?;
    on_host(c, node, &format!("nft '{RECORDER}'"))?;

    let sender = pod.udp_socket()?;
    for port in ports.iter().chain([&OPEN_PORT]) {
        sender.send_to(b"x", (address.as_str(), *port))?;
    }

    let has_arrived =
        || on_host(c, node, &format!("nft get element ip arrivals ports {{ {OPEN_PORT} }}")).map(|_| true);
    c.wait(&format!("a datagram reaches {}-{node}", c.name), TIMEOUT, has_arrived)?;

    let arrivals = on_host(c, node, "nft list set ip arrivals ports")?;
    let is_reached = ports.iter().any(|port| arrivals.contains(&port.to_string()));
    ensure!(!is_reached, "the pod reached a tunnel on {}-{node}: {arrivals}", c.name);
    Ok(())
}

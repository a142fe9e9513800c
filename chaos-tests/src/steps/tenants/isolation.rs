//! What a tenant's pod can reach. A pod in the ordinary namespace shows that each server is up.

use super::TIMEOUT;
use super::kubeconfig::Kubeconfig;
use super::manifests::{WEB_PORT, web_pod};
use super::monitor::repeat_during;
use super::netns::{Netns, on_host};
use super::processes;
use super::testbed::{MASTER, NODE, Testbed};
use super::user::{User, text_at};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The last octet of an address in the hosts' network that the cluster does not know.
const UNKNOWN_OCTET: u8 = 249;
/// Identifies the routes that a running host maintains, as opposed to those from its boot.
const ROUTE_PROTOCOL: u8 = 82;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Open,
    Closed,
}

pub fn from_pods(testbed: &Testbed) -> Result<()> {
    let pod = testbed.bystander.user.get("pods", "web")?;
    let service = testbed.bystander.user.get("services", "web")?;

    for ip in [text_at(&pod, "/status/podIP")?, text_at(&service, "/spec/clusterIP")?] {
        let server = SocketAddr::new(ip.parse()?, WEB_PORT);
        expect_reach(testbed, &testbed.admin, server, Reach::Open)?;
        expect_reach(testbed, &testbed.limited, server, Reach::Closed)?;
    }
    Ok(())
}

pub fn from_hosts(testbed: &Testbed) -> Result<()> {
    let c = &testbed.cluster;
    let api = Kubeconfig::read(c)?.server()?;
    let node: IpAddr = c.address(NODE)?.parse()?;
    let master: Ipv4Addr = c.address(MASTER)?.parse()?;

    let unknown = Ipv4Addr::from_bits((master.to_bits() & !0xff) | u32::from(UNKNOWN_OCTET));
    on_host(c, MASTER, &format!("ip address replace {unknown}/32 dev lo"))?;

    for (host, ip) in [(NODE, node), (MASTER, master.into()), (MASTER, api.ip()), (MASTER, unknown.into())] {
        let listener = Netns::of_host(c, host).enter(|| TcpListener::bind((ip, 0)))??;

        // The second connection shows that the first did not fail for a full backlog.
        expect_reach(testbed, &testbed.limited, listener.local_addr()?, Reach::Closed)?;
        expect_reach(testbed, &testbed.admin, listener.local_addr()?, Reach::Open)?;
    }

    expect_reach(testbed, &testbed.limited, api, Reach::Open)
}

/// Waits until connections from the user's pod have the expected outcome.
fn expect_reach(testbed: &Testbed, user: &User, server: SocketAddr, expected: Reach) -> Result<()> {
    let netns = Netns::of_web_pod(user)?;
    let check = || {
        let connection = netns.enter(|| TcpStream::connect_timeout(&server, CONNECT_TIMEOUT))?;
        let reach = if connection.is_ok() { Reach::Open } else { Reach::Closed };
        ensure!(reach == expected, "{connection:?}");
        Ok(true)
    };

    testbed.cluster.wait(&format!("{server} is {expected:?} to {}", user.namespace), TIMEOUT, check).map(drop)
}

pub fn blackhole_routes(testbed: &Testbed) -> Result<()> {
    let pod = testbed.admin.get("pods", "web")?;
    let service = testbed.admin.within("default").get("services", "kubernetes")?;

    for ip in [text_at(&pod, "/status/podIP")?, text_at(&service, "/spec/clusterIP")?] {
        let routes = on_host(&testbed.cluster, MASTER, &format!("ip route show match {ip} proto {ROUTE_PROTOCOL}"))?;
        ensure!(routes.contains("blackhole"), "the master keeps no blackhole route for {ip}: {routes}");
    }
    Ok(())
}

/// The node's own table cuts it off from the master. While the agent is down, the bystander can only serve its clients.
pub fn node_recovers(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let testbed = Testbed::open(c)?;
    processes::check_peaks().context("before the restart")?;

    let restart = || {
        c.host("stop", NODE)?;
        let inserted = on_host(c, NODE, "nft insert rule ip raftsman filter-output tcp dport 6444 drop");
        inserted.and(c.host("start", NODE))?;

        testbed.admin.start_pod("recovered", web_pod("recovered"))
    };

    let recovered = repeat_during(|| testbed.bystander.request_page(), restart)
        .and_then(|()| testbed.bystander.work().context("the bystander, after the restart"));

    // Also after a failure, or each later step would report the restart.
    recovered.and(processes::record_node(c))
}

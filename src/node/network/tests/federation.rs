//! Pod traffic between two clusters of one node each.

use crate::lab::{Host, Lab, Pod, service};
use crate::traffic::{IO_TIMEOUT, probe, tcp_server, try_probe};
use ipnet::IpNet;
use raftsman_api::federation::{ClusterNetwork, TunnelNode};
use raftsman_network::interface::policy::{AllowRule, Isolation, Peer, Ports};
use raftsman_network::interface::{Network, NodeNetwork, PeerUpdate, PolicyUpdate, RemoteCluster, RemoteClusters};
use raftsman_network::nft::{Family, NftSocket, Op};
use rtnetlink::RouteMessageBuilder;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);
const TABLE: &str = "raftsman-federation-tunnel";

/// Makes the host the only node of a cluster with pod CIDRs of its own.
fn node(host: &Host) -> NodeNetwork {
    let mut node = host.node();
    let number = host.number;
    let cidrs = [
        (format!("10.{number}.0.0/16"), format!("10.{number}.1.0/24")),
        (format!("fd00:{number}::/32"), format!("fd00:{number}:1::/64")),
    ];
    for (family, (cluster, pods)) in node.families.iter_mut().zip(cidrs) {
        family.cluster_cidr = cluster.parse().unwrap();
        family.pod_cidr = pods.parse().unwrap();
    }
    node
}

/// The host's cluster as others see it. It has no nodes until the host has published its key.
async fn cluster(host: &Host) -> RemoteCluster {
    let families = node(host).families;
    let nodes = host.network.reach().await.key.map(|public_key| TunnelNode {
        name: "n1".to_owned(),
        address: host.ip.into(),
        public_key,
        pod_cidrs: families.iter().map(|family| family.pod_cidr).collect(),
    });
    let pod_cidrs = families.iter().map(|family| family.cluster_cidr).collect();
    let network = ClusterNetwork { pod_cidrs, nodes: Vec::from_iter(nodes), overlay_ports: Vec::new() };
    RemoteCluster { name: format!("c{}", host.number), network: Arc::new(network) }
}

async fn federate(host: &Host, other: &Host) {
    let remote = RemoteClusters { clusters: vec![cluster(other).await], reserved_ips: Vec::new() };
    let problems = host.network.set_remote_clusters(&remote).await.unwrap();
    assert_eq!(problems, Vec::<String>::new());
}

async fn wait_for_health(host: &Host, pod: &Pod, is_reachable: bool) {
    let mut health = host.network.remote_health();
    let reached = health.wait_for(|health| health.is_reachable(pod.ip.into()) == is_reachable);
    let health = tokio::time::timeout(HEALTH_TIMEOUT, reached).await.unwrap().unwrap();
    assert!(health.is_remote(pod.ip.into()));
}

fn has_rules(host: &Host) -> bool {
    host.netns.run(|| NftSocket::open().unwrap().has_table(Family::Ip, TABLE).unwrap())
}

/// Two federated dual-stack clusters, each with a pod that serves on port 8080.
async fn two_clusters() -> (Lab, Pod, Pod) {
    let mut lab = Lab::dual(0).await;
    for number in 1..=2 {
        let host = lab.host(number).await;
        host.network.configure(&node(&host)).await.unwrap();
        host.network.set_peers(PeerUpdate::All(Vec::new())).await.unwrap();
        host.serve(&[]).await;
        lab.hosts.push(host);
    }

    for (host, other) in [(0, 1), (1, 0), (0, 1)] {
        federate(&lab.hosts[host], &lab.hosts[other]).await;
    }

    let a = lab.pod(0, "a").await;
    let b = lab.pod(1, "b").await;
    tcp_server(&a.netns, "a", 8080);
    tcp_server(&b.netns, "b", 8080);

    wait_for_health(&lab.hosts[0], &b, true).await;
    wait_for_health(&lab.hosts[1], &a, true).await;
    (lab, a, b)
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_keep_their_addresses_across_clusters() {
    let (lab, a, b) = two_clusters().await;
    let host = &lab.hosts[0];
    // A repair must not take the tunnel's interface or routes for stale ones.
    host.network.verify().await.unwrap();
    host.network.set_peers(PeerUpdate::All(Vec::new())).await.unwrap();
    assert_eq!(probe(&a.netns, &format!("{}:8080", b.ip)).client, a.ip.to_string());
    assert_eq!(probe(&a.netns, &format!("[{}]:8080", b.ip6.unwrap())).client, a.ip6.unwrap().to_string());

    let mut imported = service("imported", "10.96.0.20", &[&b]);
    imported.ports[0].node_port = Some(30080);
    host.serve(&[imported]).await;
    assert_eq!(probe(&a.netns, "10.96.0.20:80").client, a.ip.to_string());
    assert_eq!(probe(&host.netns, "10.96.0.20:80").client, "10.1.1.0");
    assert_eq!(probe(&lab.outside, &format!("{}:30080", host.ip)).client, "10.1.1.0");

    // The pods' MTU is larger than the tunnel's, so this needs path MTU discovery.
    let listener = b.netns.run(|| TcpListener::bind("0.0.0.0:9000").unwrap());
    std::thread::spawn(move || listener.accept().unwrap().0.write_all(&vec![7; 1 << 20]).unwrap());
    let server = (b.ip, 9000);
    let received = a.netns.run(move || {
        let mut stream = TcpStream::connect(server).unwrap();
        let mut bytes = Vec::new();
        stream.set_read_timeout(Some(IO_TIMEOUT * 10)).unwrap();
        stream.read_to_end(&mut bytes).unwrap()
    });
    assert_eq!(received, 1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_pods_reach_only_the_pods_that_policies_allow() {
    let (lab, a, b) = two_clusters().await;
    let host = &lab.hosts[1];
    tcp_server(&host.netns, "host", 9000);
    let mut exposed = service("exposed", "10.96.0.20", &[&b]);
    exposed.ports[0].node_port = Some(30080);
    host.serve(&[exposed]).await;
    let neighbour = lab.pod(1, "c").await;
    for address in ["10.2.1.0:9000", "10.2.1.0:30080"] {
        probe(&neighbour.netns, address);
        assert!(try_probe(&a.netns, address).is_err(), "a remote pod reached {address}");
    }

    let block = |cidr: IpNet| Peer::Block { cidr, except: Vec::new() };
    for (peer, is_allowed) in [(Peer::Pods("all".to_owned()), false), (block(IpAddr::from(a.ip).into()), true)] {
        let ingress = Some(vec![AllowRule { peers: vec![peer], ports: Ports::All }]);
        let pods = vec![(b.uid.clone(), Some(Arc::new(Isolation { tenant: None, ingress, egress: None })))];
        host.network.set_policies(PolicyUpdate { is_full: true, addresses: Vec::new(), pods }).await.unwrap();
        assert_eq!(try_probe(&a.netns, &format!("{}:8080", b.ip)).is_ok(), is_allowed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_notices_a_lost_peer_and_its_return() {
    let (lab, a, b) = two_clusters().await;
    let host = &lab.hosts[0];
    let other = &lab.hosts[1];
    let tunnel_port = (other.ip, 51822);
    assert!(other.netns.run(move || UdpSocket::bind(tunnel_port).is_err()));
    other.network.set_remote_clusters(&RemoteClusters::default()).await.unwrap();
    assert!(other.netns.run(move || UdpSocket::bind(tunnel_port).is_ok()), "the port is open outside a federation");
    assert!(!other.netns.inventory().await.contains(&"link raft-federation".to_owned()));
    assert!(!has_rules(other));
    wait_for_health(host, &b, false).await;

    federate(other, host).await;
    wait_for_health(host, &b, true).await;
    assert_eq!(probe(&a.netns, &format!("{}:8080", b.ip)).server, "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_hosts_cannot_use_a_node_as_a_router_to_remote_pods() {
    let (lab, a, b) = two_clusters().await;
    for pod in [&a, &b] {
        let route =
            RouteMessageBuilder::<Ipv4Addr>::new_static().destination_prefix(pod.ip, 32).gateway(lab.hosts[0].ip);
        lab.outside.handle().route().add(route.build()).execute().await.unwrap();
    }
    probe(&lab.outside, &format!("{}:8080", a.ip));
    assert!(try_probe(&lab.outside, &format!("{}:8080", b.ip)).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_rules_are_restored() {
    let (lab, ..) = two_clusters().await;
    let host = &lab.hosts[0];
    host.netns.run(|| NftSocket::open().unwrap().commit(Family::Ip, TABLE, &[Op::DeleteTable]).unwrap());
    tokio::time::timeout(HEALTH_TIMEOUT, host.network.changed_externally()).await.unwrap();
    host.network.verify().await.unwrap();
    assert!(has_rules(host));
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_agent_reports_its_key_from_the_start() {
    let (mut lab, ..) = two_clusters().await;
    let host = &mut lab.hosts[0];
    let key = host.network.reach().await.key.unwrap();
    host.restart().await;
    host.network.configure(&node(host)).await.unwrap();
    assert_eq!(host.network.reach().await.key, Some(key));
}

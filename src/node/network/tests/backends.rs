//! Pod traffic between nodes over every backend that this kernel supports, including during backend migration.

use crate::lab::{Lab, Netns, OUTSIDE, Pod, run_tool, service};
use crate::traffic::{connect, probe, read_greeting, tcp_server, udp_client, udp_probe, udp_server};
use futures::TryStreamExt;
use raftsman_api::backend::Backend;
use raftsman_config::BackendName;
use raftsman_network::interface::{Network, PeerNode, PeerUpdate, Protocol};
use rtnetlink::packet_route::link::LinkAttribute;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};

/// Encapsulating backends, with the pod MTU that they leave on a 1500-byte link.
const ENCAPSULATED: [(BackendName, u32); 2] = [(BackendName::Vxlan, 1450), (BackendName::Tunnel, 1440)];

impl Lab {
    /// Returns the peers with each node's current reachability.
    pub async fn published_peers(&self) -> Vec<PeerNode> {
        let mut peers = self.peers();
        for (peer, host) in peers.iter_mut().zip(&self.hosts) {
            peer.reach = host.network.reach().await;
        }
        peers
    }

    /// Distributes every node's reachability to all nodes until it converges, as the agents do.
    async fn settle(&self) {
        let mut known = Vec::new();
        while known != self.published_peers().await {
            known = self.published_peers().await;
            for host in &self.hosts {
                host.network.set_peers(PeerUpdate::All(known.clone())).await.unwrap();
            }
        }
    }

    pub async fn switch_backend(&self, name: BackendName) {
        for host in &self.hosts {
            host.network.set_backend(&Backend { name, ..Backend::default() }).await.unwrap();
        }
        self.settle().await;
    }
}

async fn mtu(netns: &Netns) -> Option<u32> {
    let handle = netns.handle();
    let mut links = handle.link().dump().match_name("eth0").execute();
    let link = links.try_next().await.unwrap().unwrap();
    link.attributes.iter().find_map(|a| if let LinkAttribute::Mtu(mtu) = a { Some(*mtu) } else { None })
}

/// Returns the bytes that a host sent on the backend's interface.
fn sent_bytes(host: &Netns, backend: BackendName) -> u64 {
    let all = host.run(|| std::fs::read_to_string("/proc/thread-self/net/dev").unwrap());
    let line = all.lines().find_map(|line| line.trim().strip_prefix(&format!("raft-{backend}:")));
    line.and_then(|counts| counts.split_whitespace().nth(8)?.parse().ok()).unwrap_or(0)
}

fn addresses(pod: &Pod) -> [IpAddr; 2] {
    [pod.ip.into(), pod.ip6.unwrap().into()]
}

fn socket_addr(ip: IpAddr, port: u16) -> String {
    SocketAddr::new(ip, port).to_string()
}

/// Asserts that the largest unfragmented datagram arrives.
fn assert_full_mtu_passes(from: &Netns, to: IpAddr, mtu: u32) {
    let socket = udp_client(from, &socket_addr(to, 8081));
    let headers = if to.is_ipv4() { 28 } else { 48 };
    let sent = vec![b'x'; usize::try_from(mtu).unwrap() - headers];
    let response = tokio::task::block_in_place(|| {
        socket.send(&sent)?;
        socket.recv(&mut [0; 64])
    });
    response.unwrap_or_else(|error| panic!("{} bytes to {to}: {error}", sent.len()));
}

#[tokio::test(flavor = "multi_thread")]
async fn encapsulated_traffic_reaches_pods_and_hosts_in_both_families() {
    for (backend, expected_mtu) in ENCAPSULATED {
        let lab = Lab::dual(2).await;
        let old = lab.pod(0, "old").await;
        lab.switch_backend(backend).await;
        let a = lab.pod(0, "a").await;
        let b = lab.pod(1, "b").await;

        for (pod, name) in [(&a, "a"), (&b, "b")] {
            tcp_server(&pod.netns, name, 8080);
            udp_server(&pod.netns, name, 8081);
        }
        tcp_server(&lab.hosts[1].netns, "host", 9000);

        for pod in [&old, &a] {
            assert_eq!(mtu(&pod.netns).await, Some(expected_mtu), "{backend}");
            for (own, to) in addresses(pod).into_iter().zip(addresses(&b)) {
                assert_eq!(probe(&pod.netns, &socket_addr(to, 8080)).client, own.to_string(), "{backend}");
                assert_full_mtu_passes(&pod.netns, to, expected_mtu);
            }
        }

        let host = &lab.hosts[0];
        let before = sent_bytes(&host.netns, backend);
        assert!(before > 0, "{backend}: traffic bypassed the backend's interface");
        for (own, to) in [(IpAddr::from(host.ip), b.ip.into()), (host.ip6.unwrap().into(), b.ip6.unwrap().into())] {
            assert_eq!(
                probe(&host.netns, &socket_addr(to, 8080)).client,
                own.to_string(),
                "{backend}: hosts keep their address"
            );
        }

        // A pod's replies to another node are encapsulated too: the underlay may not route pod addresses.
        let before = sent_bytes(&host.netns, backend);
        probe(&lab.hosts[1].netns, &socket_addr(a.ip.into(), 8080));
        assert!(sent_bytes(&host.netns, backend) > before, "{backend}");

        let seen = probe(&a.netns, &socket_addr(lab.hosts[1].ip.into(), 9000));
        assert_eq!(seen.client, host.ip.to_string(), "{backend}: pod traffic to other nodes is masqueraded");

        let mut web = service("web", "10.96.1.1", &[&b]);
        web.ports[0].node_port = Some(30001);
        lab.serve(&[web]).await;
        for to in ["10.96.1.1:80".to_owned(), format!("{}:30001", host.ip), format!("{}:30001", lab.hosts[1].ip)] {
            for from in [&a.netns, &host.netns, &lab.hosts[1].netns] {
                assert_eq!(probe(from, &to).server, "b", "{backend}: {to}");
            }
        }
        assert_eq!(probe(&lab.outside, &format!("{}:30001", host.ip)).server, "b", "{backend}");
    }
}

/// Only a connection's first packet has the masquerade mark, so this uses UDP, which does not retransmit it.
#[tokio::test(flavor = "multi_thread")]
async fn first_packet_through_a_node_port_has_a_valid_checksum_over_vxlan() {
    let lab = Lab::new(2).await;
    lab.switch_backend(BackendName::Vxlan).await;
    let pod = lab.pod(1, "b").await;
    udp_server(&pod.netns, "b", 8080);

    let mut web = service("web", "10.96.1.1", &[&pod]);
    web.ports[0].protocol = Protocol::Udp;
    web.ports[0].node_port = Some(30001);
    lab.serve(&[web]).await;

    // With offloading, a veth pair neither computes nor verifies checksums.
    let host = &lab.hosts[0];
    let ethtool = host.netns.run(|| run_tool("ethtool", &["-K", "eth0x", "tx", "off"]));
    assert!(ethtool.status.success(), "{ethtool:?}");

    for from in [&lab.outside, &host.netns] {
        let socket = udp_client(from, &format!("{}:30001", host.ip));
        let response = tokio::task::block_in_place(|| udp_probe(&socket));
        assert!(response.as_ref().is_ok_and(|response| response.starts_with('b')), "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_survive_backend_migration() {
    let lab = Lab::dual(3).await;
    let a = lab.pod(0, "a").await;
    let b = lab.pod(1, "b").await;
    let c = lab.pod(2, "c").await;
    for (pod, name) in [(&b, "b"), (&c, "c")] {
        tcp_server(&pod.netns, name, 8080);
    }

    let open = |to: IpAddr| {
        let mut stream = a.netns.run(move || connect(SocketAddr::new(to, 8080))).unwrap();
        read_greeting(&mut stream).unwrap();
        stream
    };
    let mut streams: Vec<TcpStream> = addresses(&b).into_iter().chain(addresses(&c)).map(open).collect();

    let mut assert_all_alive = |step: &str| {
        for stream in &mut streams {
            tokio::task::block_in_place(|| {
                stream.write_all(b"still there?").unwrap();
                stream.read_exact(&mut [0; 12]).unwrap_or_else(|error| panic!("{step}: {error}"));
            });
        }
    };

    let mut before = BackendName::HostGw;
    for (backend, _) in ENCAPSULATED.into_iter().chain([(BackendName::HostGw, 1500)]) {
        let wanted = Backend { name: backend, ..Backend::default() };
        for host in &lab.hosts {
            // The nodes switch one at a time, and then learn each other's reachability.
            host.network.set_backend(&wanted).await.unwrap();
            // Tunnel traffic can be decrypted only by nodes that have learned the sender's key.
            if backend != BackendName::Tunnel {
                assert_all_alive(&format!("{backend}: n{} switched", host.number));
            }

            let published_peers = lab.published_peers().await;
            for host in &lab.hosts {
                let changed = published_peers.iter().map(|peer| (peer.name.clone(), Some(peer.clone())));
                host.network.set_peers(PeerUpdate::Changed(changed.collect())).await.unwrap();
                assert_all_alive(&format!("{backend}: n{} learned its peers", host.number));
            }
        }

        lab.settle().await;
        assert_all_alive(&format!("{backend}: migration complete"));
        for host in &lab.hosts {
            let reach = host.network.reach().await;
            assert_eq!((reach.accepts, reach.sends), ([backend].into(), [backend].into()));
            assert_eq!(sent_bytes(&host.netns, before), 0, "the interface of {before} is still there");
        }
        before = backend;
    }

    assert_eq!(mtu(&a.netns).await, Some(1500));
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_adopts_backend_and_teardown_removes_it() {
    for (backend, _) in ENCAPSULATED {
        let mut lab = Lab::dual(2).await;
        let a = lab.pod(0, "a").await;
        let b = lab.pod(1, "b").await;
        tcp_server(&b.netns, "b", 8080);
        lab.switch_backend(backend).await;
        probe(&a.netns, &socket_addr(b.ip.into(), 8080));

        let before = lab.hosts[0].netns.inventory().await;
        lab.hosts[0].restart().await;
        lab.hosts[0].network.set_backend(&Backend { name: backend, ..Backend::default() }).await.unwrap();
        lab.hosts[0].configure_network().await;
        // A new process can decrypt tunnel traffic only after it has learned the peers' keys.
        if backend != BackendName::Tunnel {
            probe(&a.netns, &socket_addr(b.ip.into(), 8080));
        }

        lab.settle().await;
        probe(&a.netns, &socket_addr(b.ip.into(), 8080));
        assert_eq!(lab.hosts[0].netns.inventory().await, before);

        lab.hosts[0].network.teardown().await.unwrap();
        let left = lab.hosts[0].netns.inventory().await;
        assert!(!left.iter().any(|item| item.contains("raft-") || item.contains("10.244")), "{left:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_reach_the_vxlan_port_only_on_other_pods() {
    let port = Backend::default().overlay.vxlan_port;
    let lab = Lab::new(2).await;
    lab.serve(&[]).await;

    let client = lab.pod(0, "client").await;
    let server = lab.pod(1, "server").await;
    udp_server(&server.netns, "pod", port);
    udp_server(&lab.outside, "host", port);

    let responds = |ip: IpAddr| udp_probe(&udp_client(&client.netns, &socket_addr(ip, port))).is_ok();
    assert!(responds(OUTSIDE.into()), "other backends do not reserve the port");

    lab.switch_backend(BackendName::Vxlan).await;
    assert!(responds(server.ip.into()));
    assert!(!responds(OUTSIDE.into()));
}

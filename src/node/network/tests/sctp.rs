//! SCTP, tested with raw INIT packets: kernels without SCTP sockets still forward them.

use crate::lab::{Lab, Netns, OUTSIDE, service};
use ipnet::IpNet;
use raftsman_network::interface::policy::{AllowRule, Isolation, Peer, PolicyUpdate, Ports};
use raftsman_network::interface::{HostPort, Network, Protocol};
use socket2::{Domain, Socket, Type};
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const SCTP: i32 = 132;

/// RFC 9260, appendix A.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes
        .iter()
        .fold(!0_u32, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1))))
}

/// Builds an INIT packet for `port`.
fn init_packet(port: u16) -> Vec<u8> {
    let mut packet = vec![0; 32];
    packet[..2].copy_from_slice(&40_000_u16.to_be_bytes());
    packet[2..4].copy_from_slice(&port.to_be_bytes());
    // Chunk type INIT, length, initiate tag, receiver window, one stream each way, initial TSN.
    packet[12..].copy_from_slice(&[1, 0, 0, 20, 1, 2, 3, 4, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1]);
    let checksum = crc32c(&packet);
    packet[8..12].copy_from_slice(&checksum.to_le_bytes());
    packet
}

fn socket(netns: &Netns) -> Socket {
    netns.run(|| {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(SCTP.into())).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        socket
    })
}

fn send_init(from: &Netns, to: Ipv4Addr, port: u16) {
    let to = SocketAddr::from((to, 0));
    socket(from).send_to(&init_packet(port), &to.into()).unwrap();
}

/// Receives the next INIT and returns its source address and destination port.
fn receive_init(socket: &Socket) -> (Ipv4Addr, u16) {
    let mut packet = [0; 128];
    let mut socket = socket;
    let length = socket.read(&mut packet).unwrap();
    let inner = &packet[20..length];
    assert_eq!(inner.len(), 32);
    // NAT must have updated the checksum.
    let mut zeroed = inner.to_vec();
    zeroed[8..12].fill(0);
    assert_eq!(crc32c(&zeroed).to_le_bytes(), inner[8..12]);
    let from: [u8; 4] = packet[12..16].try_into().unwrap();
    (from.into(), u16::from_be_bytes([inner[2], inner[3]]))
}

#[tokio::test(flavor = "multi_thread")]
async fn service_forwards_sctp_from_pods_and_hosts() {
    let lab = Lab::new(2).await;
    let server = lab.pod(0, "a").await;
    let client = lab.pod(1, "b").await;

    let mut web = service("web", "10.96.1.1", &[&server]);
    web.ports[0].protocol = Protocol::Sctp;
    web.ports[0].node_port = Some(30001);
    lab.serve(&[web]).await;

    let listener = socket(&server.netns);
    for from in [&client.netns, &lab.hosts[0].netns, &lab.hosts[1].netns] {
        send_init(from, Ipv4Addr::new(10, 96, 1, 1), 80);
        assert_eq!(receive_init(&listener).1, 8080);
    }

    send_init(&lab.outside, lab.hosts[1].ip, 30001);
    assert_eq!(receive_init(&listener).1, 8080, "a node port");
}

#[tokio::test(flavor = "multi_thread")]
async fn host_port_forwards_sctp() {
    let lab = Lab::new(1).await;
    let pod = lab.pod(0, "a").await;
    lab.serve(&[]).await;

    let port = |protocol, to| HostPort {
        uid: pod.uid.clone(),
        protocol,
        port: 7000,
        address: None,
        to: SocketAddr::new(pod.ip.into(), to),
    };
    // The same port number may map elsewhere for another protocol.
    let ports = [port(Protocol::Tcp, 8080), port(Protocol::Sctp, 7001)];
    lab.hosts[0].network.set_host_ports(&ports).await.unwrap();

    let listener = socket(&pod.netns);
    send_init(&lab.outside, lab.hosts[0].ip, 7000);
    assert_eq!(receive_init(&listener), (OUTSIDE, 7001));
}

#[tokio::test(flavor = "multi_thread")]
async fn network_policies_filter_sctp() {
    let lab = Lab::new(2).await;
    let server = lab.pod(0, "a").await;
    let allowed = lab.pod(1, "b").await;
    let denied = lab.pod(1, "c").await;

    let peers = vec![Peer::Block { cidr: IpNet::from(IpAddr::from(allowed.ip)), except: Vec::new() }];
    let allow = AllowRule { peers, ports: Ports::Any(vec![(Protocol::Sctp, 7000, 7001), (Protocol::Tcp, 7002, 7002)]) };
    let isolation = Isolation { tenant: None, ingress: Some(vec![allow]), egress: None };
    let pods = vec![(server.uid.clone(), Some(Arc::new(isolation)))];
    lab.hosts[0].network.set_policies(PolicyUpdate { is_full: true, addresses: Vec::new(), pods }).await.unwrap();

    let listener = socket(&server.netns);
    send_init(&denied.netns, server.ip, 7000);
    send_init(&allowed.netns, server.ip, 7002);
    send_init(&allowed.netns, server.ip, 7001);
    assert_eq!(receive_init(&listener), (allowed.ip, 7001), "the earlier INITs were dropped");
}

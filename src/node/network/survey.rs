//! Tests what the network between hosts delivers, before a cluster exists. Changes nothing on the host.
//!
//! All hosts run the survey at the same time. Each sends datagrams to the others, and reports those that it received.

use crate::check_backend_support;
use ipnet::IpNet;
use nix::sys::socket::SockaddrStorage;
use nix::sys::socket::sockopt::IpTransparent;
use raftsman_config::{BackendName, OverlayConfig};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The hidden subcommand that runs a survey.
pub const COMMAND: &str = "survey-network";

/// The MTUs of common links and tunnels.
const PACKET_SIZES: [u32; 18] =
    [1280, 1300, 1340, 1360, 1380, 1400, 1420, 1440, 1450, 1460, 1476, 1480, 1492, 1500, 8896, 8950, 9000, 9001];
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Covers hosts that start late.
const MAX_ROUNDS: u32 = 40;
/// Rounds after every peer was heard, so that a lost packet does not decide.
const FINAL_ROUNDS: u32 = 5;
const ROUND_TRIP_SAMPLES: u32 = 5;
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    /// Tells this survey's datagrams from others.
    pub token: String,
    pub address: IpAddr,
    pub peers: Vec<IpAddr>,
    /// The source address of the datagrams that stand for pod traffic.
    pub pod_address: IpAddr,
    pub overlay: OverlayConfig,
    pub backends: Vec<BackendName>,
    /// The peers' TCP port at which to measure round trips. It needs no listener.
    pub timed_port: Option<u16>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// All peers are in a subnet of this host.
    pub shares_link: bool,
    /// By backend, without those that the kernel lacks or whose port is in use.
    pub ports: BTreeMap<BackendName, PortReport>,
    /// To the most distant peer that responds at [`Request::timed_port`].
    pub round_trip: Option<Duration>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PortReport {
    pub largest_sent: u32,
    /// The largest packet from each peer.
    pub received: BTreeMap<IpAddr, u32>,
    /// The peers whose packets also arrived with a pod's source address.
    pub direct: BTreeSet<IpAddr>,
}

/// Runs the survey of a [`Request`], and returns its [`Report`]. Both are JSON.
///
/// # Errors
/// The request is malformed, or the host's addresses cannot be read.
pub async fn run(request: &str) -> io::Result<String> {
    let request: &Request = &serde_json::from_str(request)?;

    let surveys = request.backends.iter().map(|backend| async move {
        check_backend_support(*backend).await.ok()?;
        Some((*backend, survey_port(request, request.overlay.port(*backend)?).await.ok()?))
    });
    let ports = futures::future::join_all(surveys).await.into_iter().flatten().collect();

    let subnets = subnets()?;
    let is_on_link = |host: &IpAddr| {
        subnets.iter().any(|subnet| subnet.prefix_len() < subnet.max_prefix_len() && subnet.contains(host))
    };
    let shares_link = request.peers.iter().chain([&request.address]).all(is_on_link);

    let timed = request.peers.iter().filter_map(|peer| Some(SocketAddr::new(*peer, request.timed_port?)));
    let measurements: Vec<_> = timed.map(shortest_round_trip).collect();
    let round_trip = futures::future::join_all(measurements).await.into_iter().flatten().max();

    Ok(serde_json::to_string(&Report { shares_link, ports, round_trip })?)
}

/// The peer's kernel accepts or refuses a connection, so the peer's load does not count.
async fn shortest_round_trip(peer: SocketAddr) -> Option<Duration> {
    let mut samples = Vec::new();

    for _ in 0..ROUND_TRIP_SAMPLES {
        let start = Instant::now();
        let attempt = timeout_at(start + ROUND_TRIP_TIMEOUT, tokio::net::TcpStream::connect(peer)).await;
        let Ok(connected) = attempt else { continue };

        if connected.err().is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            samples.push(start.elapsed());
        }
    }

    samples.into_iter().min()
}

/// Makes this host's TCP connections start with small segments, so that they work where no ICMP reports the path MTU.
///
/// # Errors
/// The sysctl is not writable.
pub fn enable_tcp_mtu_probing() -> io::Result<()> {
    std::fs::write("/proc/sys/net/ipv4/tcp_mtu_probing", "2")
}

fn subnets() -> io::Result<Vec<IpNet>> {
    let ip = |address: SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
    };

    let entries = nix::ifaddrs::getifaddrs()?;
    Ok(entries.filter_map(|entry| IpNet::with_netmask(ip(entry.address?)?, ip(entry.netmask?)?).ok()).collect())
}

async fn survey_port(request: &Request, port: u16) -> io::Result<PortReport> {
    let sender = UdpSocket::bind((request.address, port))?;
    sender.set_nonblocking(true)?;
    raftsman_sys::forbid_fragmentation(&sender)?;

    let receiver = tokio::net::UdpSocket::from_std(sender.try_clone()?)?;
    let pod_sender = pod_socket(request.pod_address).ok();

    let header_bytes = if request.address.is_ipv4() { 28 } else { 48 };
    let greeting = format!("{} {}", request.token, request.address);
    let mut report = PortReport::default();
    let mut buffer = vec![0; 1 << 16];
    let mut complete_rounds = 0;

    for _ in 0..MAX_ROUNDS {
        for peer in &request.peers {
            if let Some(pod_sender) = &pod_sender {
                // A failure shows in the peer's report.
                let _ = pod_sender.send_to(greeting.as_bytes(), (*peer, port));
            }

            for size in PACKET_SIZES {
                let width = (size - header_bytes) as usize;
                if sender.send_to(format!("{greeting:width$}").as_bytes(), (*peer, port)).is_ok() {
                    report.largest_sent = report.largest_sent.max(size);
                }
            }

            // Receiving between peers spaces the bursts.
            let end = Instant::now() + ROUND_INTERVAL / request.peers.len() as u32;
            while Instant::now() < end
                && let Ok(Ok((length, source))) = timeout_at(end, receiver.recv_from(&mut buffer)).await
            {
                let Some(origin) = origin(request, &buffer[..length]) else { continue };

                if source.ip() == request.pod_address {
                    report.direct.insert(origin);
                } else {
                    let largest = report.received.entry(origin).or_default();
                    *largest = (*largest).max(length as u32 + header_bytes);
                }
            }
        }

        complete_rounds += u32::from(report.received.len() == request.peers.len());
        if complete_rounds > FINAL_ROUNDS {
            break;
        }
    }

    Ok(report)
}

fn origin(request: &Request, datagram: &[u8]) -> Option<IpAddr> {
    let address = std::str::from_utf8(datagram).ok()?.strip_prefix(request.token.as_str())?;
    address.trim().parse().ok().filter(|address| request.peers.contains(address))
}

/// A socket whose packets have a pod's source address and pass no router.
fn pod_socket(address: IpAddr) -> io::Result<UdpSocket> {
    let local = SocketAddr::new(address, 0);
    let socket = Socket::new(Domain::for_address(local), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    nix::sys::socket::setsockopt(&socket, IpTransparent, &true)?;

    if address.is_ipv4() {
        socket.set_ttl_v4(1)?;
    } else {
        socket.set_unicast_hops_v6(1)?;
    }

    socket.bind(&local.into())?;
    Ok(socket.into())
}

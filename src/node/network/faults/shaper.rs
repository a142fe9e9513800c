//! Delay and bandwidth limits. Routes in the pod's namespace divert packets to a TUN device, and a raw socket that is
//! bound to the pod's interface sends them later. They still pass the host's Service and NetworkPolicy rules.

use super::DelayLine;
use crate::interface::{MissingFeature, NetworkError};
use crate::links::names::POD_INTERFACE;
use crate::links::{Namespace, Route, RouteConn};
use ipnet::IpNet;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tun_rs::{DeviceBuilder, SyncDevice};

const DEVICE: &str = "fault0";
/// All addresses, in routes that take precedence over the default routes.
const ALL_DESTINATIONS: [&str; 4] = ["0.0.0.0/1", "128.0.0.0/1", "::/1", "8000::/1"];
/// A limited link drops packets that would wait longer.
const MAX_BACKLOG: Duration = Duration::from_millis(200);

/// How packets are held back.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    Delay(Duration),
    BitsPerSecond(NonZeroU64),
}

impl Shape {
    /// When to send a packet, given the due time of the previous one. `None` drops it.
    fn due(self, now: Instant, previous: Instant, bytes: usize) -> Option<Instant> {
        match self {
            Self::Delay(latency) => now.checked_add(latency),
            Self::BitsPerSecond(rate) => {
                let transmission = Duration::from_nanos(bytes as u64 * 8_000_000_000 / rate);
                (previous <= now + MAX_BACKLOG).then(|| previous.max(now) + transmission)
            }
        }
    }
}

/// Shapes what a pod sends, until it is dropped.
pub struct Shaper {
    stop: UnixStream,
    reader: Option<JoinHandle<()>>,
}

impl Shaper {
    /// Shapes the packets from the pod with these addresses to `peers`, or to all destinations.
    pub async fn start(
        netns: &Path,
        addresses: &[IpAddr],
        peers: Option<&[IpAddr]>,
        shape: Shape,
    ) -> Result<Self, NetworkError> {
        let namespace = Namespace::at(netns);
        let sources = addresses.to_vec();
        let open = move || {
            let device = DeviceBuilder::new().name(DEVICE).build_sync().map_err(MissingFeature::FaultDevice)?;

            Self::relay(device, &sources, shape).map_err(|error| NetworkError::kernel("relay the pod's packets", error))
        };
        let shaper = namespace.run(open).await?;

        let conn = RouteConn::open(&namespace).await?;
        let uplink = conn.link(POD_INTERFACE).await?.ok_or(NetworkError::NoPodInterface(POD_INTERFACE))?;
        let device = conn.link(DEVICE).await?.ok_or(NetworkError::NoPodInterface(DEVICE))?;
        conn.set_mtu(device.index, DEVICE, uplink.mtu).await?;
        conn.set_up(device.index, DEVICE).await?;

        let destinations: Vec<IpNet> = match peers {
            Some(peers) => peers.iter().copied().map(IpNet::from).collect(),
            None => ALL_DESTINATIONS.iter().filter_map(|range| range.parse().ok()).collect(),
        };

        // A replaced route would not come back when the fault ends.
        let mut existing = conn.routes().await?;
        existing.extend(conn.foreign_routes().await?);

        for destination in destinations {
            let has_family = addresses.iter().any(|address| address.is_ipv4() == destination.addr().is_ipv4());
            if !has_family || addresses.contains(&destination.addr()) {
                continue;
            }
            if existing.iter().any(|route| route.destination == destination) {
                return Err(NetworkError::PodRouteExists(destination));
            }

            conn.replace_route(&Route { destination, link: device.index, ..Route::default() }).await?;
        }

        Ok(shaper)
    }

    /// Must run in the pod's network namespace.
    fn relay(device: SyncDevice, addresses: &[IpAddr], shape: Shape) -> io::Result<Self> {
        // Strict filtering would drop replies, which do not arrive on the TUN device.
        let rp_filter = |interface: &str| format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter");
        for interface in ["all", POD_INTERFACE] {
            if std::fs::read_to_string(rp_filter(interface))?.trim() == "1" {
                std::fs::write(rp_filter(POD_INTERFACE), "2")?;
            }
        }

        let ipv4 = raw_socket(Domain::IPV4)?;
        let ipv6 = addresses.iter().any(IpAddr::is_ipv6).then(|| raw_socket(Domain::IPV6)).transpose()?;
        let line = DelayLine::start(move |packet| {
            let Some(destination) = destination(packet) else { return };
            let socket = if destination.is_ipv4() { Some(&ipv4) } else { ipv6.as_ref() };

            if let Some(socket) = socket {
                let _ = socket.send_to(packet, &SocketAddr::new(destination, 0).into());
            }
        })?;

        let (stop, stopped) = UnixStream::pair()?;
        let read = move || read_packets(&device, &stopped, &line, shape);
        let reader = std::thread::Builder::new().name("shaper".to_owned()).spawn(read)?;

        Ok(Self { stop, reader: Some(reader) })
    }
}

impl Drop for Shaper {
    fn drop(&mut self) {
        let _ = self.stop.shutdown(Shutdown::Both);
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

fn raw_socket(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)))?;
    socket.bind_device(Some(POD_INTERFACE.as_bytes()))?;
    Ok(socket)
}

fn destination(packet: &[u8]) -> Option<IpAddr> {
    match *packet.first()? >> 4 {
        4 => <[u8; 4]>::try_from(packet.get(16..20)?).ok().map(IpAddr::from),
        6 => <[u8; 16]>::try_from(packet.get(24..40)?).ok().map(IpAddr::from),
        _ => None,
    }
}

fn read_packets(device: &SyncDevice, stopped: &UnixStream, line: &DelayLine, shape: Shape) {
    let mut buffer = vec![0; usize::from(u16::MAX)];
    let mut previous = Instant::now();

    loop {
        let mut sources = [stopped.as_fd(), device.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut sources, PollTimeout::NONE) {
            Err(Errno::EINTR) => continue,
            Ok(_) if sources[0].any() == Some(false) => {}
            _ => return,
        }

        let Ok(length) = device.recv(&mut buffer) else { return };
        if let Some(due) = shape.due(Instant::now(), previous, length) {
            line.push(due, &buffer[..length]);
            previous = due;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_link_spaces_packets_and_bounds_its_backlog() {
        let shape = Shape::BitsPerSecond(NonZeroU64::new(80_000).unwrap());
        let now = Instant::now();
        let after = |millis| now + Duration::from_millis(millis);

        assert_eq!(shape.due(now, after(100), 1000), Some(after(200)));
        assert_eq!(shape.due(now, after(300), 1000), None);
        assert_eq!(shape.due(after(900), now, 1000), Some(after(1000)));
    }
}

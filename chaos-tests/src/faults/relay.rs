//! Forwards Ethernet frames between two interfaces with a delay. The kernel's netem does this better, but is not always
//! available.

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind, recvfrom, send, setsockopt, socket,
};
use nix::sys::time::{TimeVal, TimeValLike};
use raftsman_network::faults::DelayLine;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Comfortably above the largest frame of a link without offloads.
const MAX_FRAME_BYTES: usize = 65_536;
/// `PACKET_OUTGOING` in linux/if_packet.h: a frame that this host sent.
const PACKET_OUTGOING: u8 = 4;

/// Relays both directions between two interfaces until dropped.
pub(super) struct Relay {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// Opens a raw socket that receives and sends all frames of an interface.
fn packet_socket(name: &str) -> Result<OwnedFd> {
    let fd = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthAll)
        .context("packet socket")?;
    let mut interfaces = nix::ifaddrs::getifaddrs().context("interfaces")?;
    let address: LinkAddr = interfaces
        .find_map(|entry| entry.address.filter(|_| entry.interface_name == name)?.as_link_addr().copied())
        .with_context(|| format!("interface {name}"))?;
    bind(fd.as_raw_fd(), &address).with_context(|| format!("listen on {name}"))?;
    // Lets the receiver notice the stop flag.
    setsockopt(&fd, ReceiveTimeout, &TimeVal::milliseconds(100)).context("timeout")?;
    Ok(fd)
}

fn receive_frames(fd: &OwnedFd, line: &DelayLine, delay: Duration, stop: &AtomicBool) {
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    let start = Instant::now();

    while !stop.load(Ordering::Relaxed) {
        match recvfrom::<LinkAddr>(fd.as_raw_fd(), &mut buffer) {
            Ok((_, Some(from))) if from.pkttype() == PACKET_OUTGOING => {}
            Ok((length, _)) => {
                // Vary the delay slowly, so that frames stay in order.
                let jitter = 0.8 + 0.2 * (start.elapsed().as_secs_f64() / 2.0).sin();
                line.push(Instant::now() + delay.mul_f64(jitter), buffer.get(..length).unwrap_or_default());
            }
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            // The interface is down or gone; retry later.
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

impl Relay {
    pub(super) fn between(first: &str, second: &str, delay: Duration) -> Result<Self> {
        let ports = [Arc::new(packet_socket(first)?), Arc::new(packet_socket(second)?)];
        let stop = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for (from, to) in [(0, 1), (1, 0)] {
            let output = Arc::clone(&ports[to]);
            let line = DelayLine::start(move |frame| {
                // A frame that cannot be sent is lost, as on any wire.
                let _ = send(output.as_raw_fd(), frame, MsgFlags::empty());
            })?;

            let input = Arc::clone(&ports[from]);
            let stopped = Arc::clone(&stop);
            threads.push(std::thread::spawn(move || receive_frames(&input, &line, delay, &stopped)));
        }
        Ok(Self { stop, threads })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // The threads exit once `stop` is set.
            let _ = thread.join();
        }
    }
}

//! Userspace WireGuard for kernels without the module: threads of the agent move packets between a TUN interface and
//! UDP.
//!
//! boringtun does the cryptography: Noise key agreement, rekeying every two minutes and replay protection. This module
//! does the batched packet I/O.

mod batch;
mod key;
mod peer;
mod peers;
mod worker;

pub use key::PrivateKey;

use crate::links::backends::EncryptedPeer;
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::RwLock;
use peer::LocalNode;
use peers::Peers;
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use tun_rs::{DeviceBuilder, SyncDevice};
use worker::Worker;

/// Both directions share the CPUs with everything else, so more threads are not faster.
const MAX_WORKERS: usize = 4;
/// Handshakes per second that are answered without a cookie challenge.
const HANDSHAKE_RATE_LIMIT: u64 = 200;
/// Absorbs bursts while the thread is busy.
const SOCKET_BUFFER: usize = 4 << 20;

/// State shared by the worker threads.
struct Shared {
    local: LocalNode,
    peers: RwLock<Arc<Peers>>,
    stop: EventFd,
    /// A worker has exited with an error.
    broken: AtomicBool,
}

/// The tunnel stops when dropped. Its interface persists, so that no packet leaves unencrypted in the meantime.
pub struct Tunnel {
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<()>>,
    mtu: u32,
}

impl Tunnel {
    /// Opens the interface and the UDP port in the calling thread's network namespace. The interface is not brought up.
    ///
    /// # Errors
    /// The kernel does not support TUN, or the port is in use.
    pub fn open(name: &str, listen_addr: SocketAddr, mtu: u32, key: &PrivateKey) -> io::Result<Self> {
        let count = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_WORKERS);
        let first = open_tun(name)?;
        let mut queues = Vec::new();
        for _ in 1..count {
            queues.push((first.try_clone()?, bind_socket(listen_addr)?));
        }
        queues.push((first, bind_socket(listen_addr)?));

        let shared = Arc::new(Shared {
            local: LocalNode::new(key, HANDSHAKE_RATE_LIMIT)?,
            peers: RwLock::default(),
            stop: EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?,
            broken: AtomicBool::new(false),
        });

        let mut workers = Vec::new();
        for (index, (device, socket)) in queues.into_iter().enumerate() {
            device.set_nonblocking(true)?;
            let worker = Worker::new(Arc::clone(&shared), device, socket, mtu, index == 0)?;
            let thread = std::thread::Builder::new().name(format!("tunnel-{index}"));
            workers.push(thread.spawn(move || worker.run())?);
        }

        Ok(Self { shared, workers, mtu })
    }

    /// Replaces the peers. Unchanged peers keep their sessions.
    pub fn set_peers(&self, peers: &[EncryptedPeer]) {
        let current = Arc::clone(&self.shared.peers.read());
        let next = current.updated(peers, &self.shared.local);
        *self.shared.peers.write() = Arc::new(next);
        // Wakes the timer thread to start handshakes with new peers. The write cannot overflow, because the reader
        // resets the counter.
        let _ = self.shared.local.waker.write(1);
    }

    /// Replaces some of the peers. It copies the table, which the workers read without holding its lock.
    pub fn replace_peers(&self, old: &[EncryptedPeer], new: &[EncryptedPeer]) {
        let current = Arc::clone(&self.shared.peers.read());
        let removed: HashSet<&EncryptedPeer> = old.iter().collect();
        let kept = current.iter().map(|peer| &peer.config).filter(|config| !removed.contains(*config));

        self.set_peers(&Vec::from_iter(kept.chain(new).cloned()));
    }

    /// Whether the tunnel is working and was opened with this MTU.
    pub fn is_healthy_with_mtu(&self, mtu: u32) -> bool {
        self.mtu == mtu && !self.shared.broken.load(Ordering::Relaxed)
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if self.shared.stop.write(1).is_ok() {
            for worker in self.workers.drain(..) {
                // An error means that the worker panicked, so it has stopped too.
                let _ = worker.join();
            }
        }
    }
}

fn open_tun(name: &str) -> io::Result<SyncDevice> {
    let device = DeviceBuilder::new()
        .name(name)
        .inherit_enable_state()
        .with(|builder| {
            builder.offload(true).multi_queue(true);
        })
        .build_sync()?;
    device.persist()?;
    Ok(device)
}

/// One socket per thread. With `SO_REUSEPORT` the kernel sends all of a peer's packets to the same one.
fn bind_socket(local: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(local), Type::DGRAM, Some(Protocol::UDP))?;
    if local.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_port(true)?;
    // Best effort: the system's limit may be lower.
    let _ = (socket.set_recv_buffer_size(SOCKET_BUFFER), socket.set_send_buffer_size(SOCKET_BUFFER));
    socket.bind(&local.into())?;
    Ok(socket.into())
}

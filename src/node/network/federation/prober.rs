//! Probes the remote nodes through the tunnel, and responds to their probes. No master takes part.

use super::health::{HealthTracker, ProbeTarget};
use super::{DEVICE, PROBE_PORT};
use crate::interface::RemoteHealth;
use parking_lot::Mutex;
use raftsman_util::task::SpawnBoxed;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// The length of a round, in which each remote node is probed once.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Probes sent at once. A round is spread over its interval, so that it does not overflow the interface's queue.
const BATCH_SIZE: usize = 64;

/// The first byte of a datagram. The tunnel authenticates the sender, and later versions may add more bytes.
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;

/// Stops when dropped.
pub struct Prober {
    state: Arc<State>,
    _tasks: JoinSet<()>,
}

struct State {
    socket: UdpSocket,
    tracker: Mutex<HealthTracker>,
    /// Updated while `tracker` is locked, so that the two agree.
    health: watch::Sender<RemoteHealth>,
    targets_changed: Notify,
}

/// Opens the socket in the calling thread's network namespace. It receives only what came through the tunnel.
pub fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // The tasks of a dropped prober may not have closed its socket yet.
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(DEVICE.as_bytes()))?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

impl Prober {
    pub fn start(socket: UdpSocket, health: watch::Sender<RemoteHealth>) -> Self {
        let state = Arc::new(State { socket, tracker: Mutex::default(), health, targets_changed: Notify::new() });
        let mut tasks = JoinSet::new();
        tasks.spawn_boxed(send_probes(Arc::clone(&state)));
        tasks.spawn_boxed(receive(Arc::clone(&state)));
        Self { state, _tasks: tasks }
    }

    pub fn set_targets(&self, targets: Vec<ProbeTarget>) {
        let mut tracker = self.state.tracker.lock();
        tracker.set_targets(targets);
        let reachable = tracker.reachable_cidrs();
        self.state.health.send_if_modified(|health| {
            let changed = health.reachable_cidrs != reachable;
            health.reachable_cidrs = reachable;
            changed
        });
        self.state.targets_changed.notify_one();
    }
}

impl State {
    async fn send(&self, message: u8, to: SocketAddr) {
        if let Err(error) = self.socket.send_to(&[message], to).await {
            tracing::debug!(%to, %error, "failed to send a probe datagram");
        }
    }

    fn record_response(&self, from: SocketAddr) {
        let mut tracker = self.tracker.lock();
        if let Some(target) = tracker.record_response(from.ip()) {
            tracing::info!(cluster = target.cluster, node = target.node, "remote node is reachable");
            self.health.send_modify(|health| health.reachable_cidrs.extend(target.pod_cidrs.iter().copied()));
        }
    }

    fn end_round(&self) {
        let mut tracker = self.tracker.lock();
        for target in tracker.end_round() {
            tracing::warn!(
                cluster = target.cluster,
                node = target.node,
                "remote node does not respond to probes; avoiding its Service endpoints"
            );
            self.health.send_modify(|health| {
                for cidr in &target.pod_cidrs {
                    health.reachable_cidrs.remove(cidr);
                }
            });
        }
    }
}

async fn send_probes(state: Arc<State>) {
    loop {
        let addresses = state.tracker.lock().addresses();
        if addresses.is_empty() {
            state.targets_changed.notified().await;
            continue;
        }

        let pause = PROBE_INTERVAL / u32::try_from(addresses.len().div_ceil(BATCH_SIZE)).unwrap_or(u32::MAX);
        for batch in addresses.chunks(BATCH_SIZE) {
            for address in batch {
                state.send(REQUEST, SocketAddr::new(*address, PROBE_PORT)).await;
            }
            tokio::time::sleep(pause).await;
        }

        state.end_round();
    }
}

async fn receive(state: Arc<State>) {
    let mut message = [0; 1];
    loop {
        let received = state.socket.recv_from(&mut message).await;
        match received {
            Ok((1, from)) if message == [REQUEST] => state.send(RESPONSE, from).await,
            Ok((1, from)) if message == [RESPONSE] => state.record_response(from),
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to receive a probe datagram");
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }
}

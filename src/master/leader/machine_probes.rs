//! Probes the machines of silent nodes, so that controllers can tell a lost machine from a stopped or hung agent.
//!
//! The probe is a TCP connection to the agent's port, which is the one port that firewalls leave open. The kernel responds
//! without the agent: it refuses the connection if the agent has exited, and accepts it if the agent hangs. A response is
//! not authenticated, and need not be, because it can only make pods wait as they would in Kubernetes.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftsman_api::{heartbeat, simulation};
use raftsman_controllers::{HeartbeatTable, Heartbeats as _, NodeSummary};
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::{Clock as _, SystemClock};
use raftsman_state::store::Store;
use raftsman_state::{Key, Object};
use socket2::{SockRef, TcpKeepalive};
use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{interval, sleep, timeout};

/// How often silent nodes are looked for, and each is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest that the kernel allows.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The leader task that records which silent nodes' machines still respond.
pub struct MachineProbes {
    pub store: Arc<dyn Store>,
    pub heartbeats: Arc<HeartbeatTable>,
    pub clock: Arc<SystemClock>,
    /// `timing.nodeGraceSeconds`.
    pub configured_grace_period: Option<Duration>,
}

impl MachineProbes {
    /// Runs until leadership ends.
    pub async fn run(self) {
        let mut probes = FuturesUnordered::new();
        let mut probed = HashSet::new();
        let mut scans = interval(PROBE_INTERVAL);

        loop {
            tokio::select! {
                Some(name) = probes.next() => {
                    probed.take(&name);
                }
                _ = scans.tick() => for node in self.store.view().list(&NODES, None) {
                    if self.target(node).is_some() && probed.insert(node.key.name().to_owned()) {
                        probes.push(self.probe_while_silent(node.key.name().to_owned()));
                    }
                },
            }
        }
    }

    /// The address to probe, once half of the node's grace period has passed in silence. The private address of a node
    /// behind NAT could belong to any machine near the leader.
    fn target(&self, node: &Object) -> Option<SocketAddr> {
        let grace_period = heartbeat::grace_period(self.heartbeats.interval(), self.configured_grace_period);
        let last_seen = self.heartbeats.last_seen(node.key.name()).unwrap_or_default();
        if self.clock.mono().saturating_sub(last_seen) < grace_period / 2
            || node.meta.label(simulation::LABEL).is_some()
        {
            return None;
        }

        let summary = NodeSummary::of(node);
        summary.agent_address.filter(|_| summary.private_network.is_none())
    }

    /// Returns the name when the node has sent a heartbeat or is gone.
    async fn probe_while_silent(&self, name: String) -> String {
        let key = Key::new(&NODES, "", &name);
        let current_target = || self.target(self.store.view().get(&key)?);
        let mut probe = Probe::default();

        while let Some(address) = current_target() {
            if probe.responds(address).await {
                self.heartbeats.record_machine(&name, self.clock.mono());
            }
            sleep(PROBE_INTERVAL).await;
        }

        name
    }
}

/// Repeated probes of one machine.
#[derive(Default)]
struct Probe {
    /// A hung agent accepts nothing, so a new connection for each probe would fill its backlog, and its kernel would then
    /// look dead. One connection stays open instead, and keepalives test it.
    connection: Option<TcpStream>,
}

impl Probe {
    async fn responds(&mut self, address: SocketAddr) -> bool {
        if self.connection.as_ref().is_some_and(is_open) {
            return true;
        }

        self.connection = None;
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(connection)) => {
                self.connection = enable_keepalive(&connection).is_ok().then_some(connection);
                true
            }
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Err(_elapsed) => false,
        }
    }
}

/// The agent sends nothing before a TLS handshake, so anything to read is the end of the connection.
fn is_open(connection: &TcpStream) -> bool {
    connection.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn enable_keepalive(connection: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL).with_retries(1);
    SockRef::from(connection).set_tcp_keepalive(&keepalive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    /// Holds a port on which nothing listens yet.
    fn bound_socket() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();

        (socket, address)
    }

    #[tokio::test]
    async fn a_machine_without_its_agent_responds() {
        let (_socket, address) = bound_socket();
        assert!(Probe::default().responds(address).await);
    }

    #[tokio::test]
    async fn probes_do_not_fill_the_backlog_of_a_hung_agent() {
        let (socket, address) = bound_socket();
        let _hung_agent = socket.listen(1).unwrap();

        let mut probe = Probe::default();
        for _ in 0..10 {
            assert!(probe.responds(address).await);
        }
    }
}

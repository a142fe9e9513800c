//! Simulated agents. Each has its own certificate and loopback address, a stream to one master, and a second connection
//! for lease renewals while heartbeats do not renew the lease. Unlike an agent, it requests tokens over the stream's
//! connection.

mod agent;
mod host;
mod session;
mod statistics;
mod timing;

pub(crate) use statistics::Statistics;

use super::pods::Pods;
use super::{Settings, Traffic};
use agent::Agent;
use host::Host;
use parking_lot::Mutex;
use raftsman_config::HostConfig;
use raftsman_pki::CertificateAuthority;
use raftsman_util::atomic_file::{self, DEFAULT_MODE, Durability};
use raftsman_util::task;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// All nodes share one thread. With more handshakes in progress, all would time out together.
const MAX_STREAM_HANDSHAKES: usize = 64;
/// Fewer, because a new pod waits for its node's stream but not for a renewal.
const MAX_RENEWAL_HANDSHAKES: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const STATISTICS_INTERVAL: Duration = Duration::from_millis(50);

/// State shared by all agents.
struct Shared {
    cluster_id: String,
    masters: Vec<SocketAddr>,
    node_port: u16,
    fetches_tokens: bool,
    stream_handshakes: Semaphore,
    renewal_handshakes: Semaphore,
    is_rebalancing: AtomicBool,
    /// For each master, when it last refused a connection.
    connection_refused_at: Mutex<Vec<Option<Instant>>>,
    statistics: Mutex<Statistics>,
}

impl Shared {
    fn record_failure(&self, error: &str) {
        let mut statistics = self.statistics.lock();
        statistics.failed_requests += 1;
        statistics.last_error = Some(error.to_owned());
    }
}

/// Starts the agents, and keeps `statistics_file` current.
pub(super) async fn serve(
    settings: &Settings,
    master_config: &Path,
    statistics_file: &Path,
    rebalance_file: &Path,
) -> anyhow::Result<()> {
    let config = HostConfig::read(master_config)?;
    let ca = CertificateAuthority::load(&config.pki.dir)?;
    let shared = Arc::new(Shared {
        cluster_id: config.cluster_id.clone(),
        masters: config.masters.iter().map(|master| SocketAddr::new(master.address, config.ports.peer)).collect(),
        node_port: config.ports.node,
        fetches_tokens: settings.sends(Traffic::Tokens),
        stream_handshakes: Semaphore::new(MAX_STREAM_HANDSHAKES),
        renewal_handshakes: Semaphore::new(MAX_RENEWAL_HANDSHAKES),
        is_rebalancing: AtomicBool::new(false),
        connection_refused_at: Mutex::new(vec![None; config.masters.len()]),
        statistics: Mutex::new(Statistics { synced: vec![0; config.masters.len()], ..Statistics::default() }),
    });

    for number in 0..settings.nodes {
        let host = Arc::new(Host::new(number, &ca, shared.clone())?);
        if settings.sends(Traffic::Renewals) {
            task::spawn(host.clone().renew_forever());
        }
        let pods = Pods::new(number, settings.sends(Traffic::Events));
        task::spawn(Agent::new(host, pods).run());

        // Issuing all certificates at once would delay the first nodes' heartbeats.
        tokio::task::yield_now().await;
    }

    let mut written = Statistics::default();
    let temporary = statistics_file.with_extension("new");
    loop {
        shared.is_rebalancing.store(rebalance_file.exists(), Ordering::Relaxed);
        let current = shared.statistics.lock().clone();
        if current != written {
            let json = serde_json::to_vec(&current)?;
            // An fsync would block all agents and distort the measurement.
            atomic_file::write_via(statistics_file, &temporary, &json, DEFAULT_MODE, Durability::Volatile)?;
            written = current;
        }
        sleep(STATISTICS_INTERVAL).await;
    }
}

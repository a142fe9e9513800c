//! Upstream name servers, queried in order with failover and health tracking.
//!
//! Resolver libraries are not used because they pick servers by latency, whereas the order in resolv.conf matters:
//! often only the first server knows a company's internal names.

use crate::dns::cache::QueryKey;
use crate::dns::exchange::exchange;
use crate::dns::metrics::Metrics;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, ResponseCode};
use parking_lot::Mutex;
use raftsman_util::task;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Timeout for one server. A server that exceeds it is marked unhealthy and queried last.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before the next server is queried as well.
const FAILOVER_DELAY: Duration = Duration::from_secs(1);
/// How often an unhealthy server is probed in parallel with the others. It regains its position once it responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns `false` for failures where another server may do better.
pub fn is_usable(message: &Message) -> bool {
    !matches!(message.metadata.response_code, ResponseCode::ServFail | ResponseCode::Refused | ResponseCode::NotImp)
}

/// A group of servers for the same names.
#[derive(Debug, Default)]
pub struct Upstream {
    /// In order of preference.
    pub servers: Vec<Arc<Server>>,
    /// Query all healthy servers concurrently.
    pub race: bool,
}

impl Upstream {
    /// Returns the first usable response, otherwise any response, or `None` if no server responds.
    pub async fn resolve(&self, key: &QueryKey) -> Option<Message> {
        let (healthy, unhealthy): (Vec<_>, Vec<_>) =
            self.servers.iter().cloned().partition(|server| server.is_healthy());
        if !healthy.is_empty() {
            for server in unhealthy.iter().filter(|server| server.try_start_probe()) {
                task::spawn(Arc::clone(server).query(key.clone()));
            }
        }

        let mut next = healthy.into_iter().chain(unhealthy).peekable();
        // Queries are spawned and continue after a response arrives, so that unhealthy servers are detected.
        let mut in_flight = FuturesUnordered::new();
        let mut unusable = None;

        loop {
            match next.next() {
                Some(server) => in_flight.push(task::spawn(server.query(key.clone()))),
                None if in_flight.is_empty() => return unusable,
                None => {}
            }
            if self.race && next.peek().is_some_and(|server| server.is_healthy()) {
                continue;
            }

            tokio::select! {
                Some(response) = in_flight.next() => match response.ok().flatten() {
                    Some(message) if is_usable(&message) => return Some(message),
                    Some(message) => unusable = Some(message),
                    None => {}
                },
                () = tokio::time::sleep(FAILOVER_DELAY), if next.peek().is_some() => {}
            }
        }
    }
}

/// A name server.
#[derive(Debug)]
pub struct Server {
    pub address: SocketAddr,
    metrics: Arc<Metrics>,
    /// `None` while healthy; otherwise when the server was last queried.
    last_probe: Mutex<Option<Instant>>,
}

impl Server {
    /// Creates a server that is assumed to be healthy.
    pub fn new(address: SocketAddr, metrics: Arc<Metrics>) -> Self {
        Self { address, metrics, last_probe: Mutex::default() }
    }

    fn is_healthy(&self) -> bool {
        self.last_probe.lock().is_none()
    }

    /// Returns `true`, and records the probe, if the server is unhealthy and a probe is due.
    fn try_start_probe(&self) -> bool {
        let mut last_probe = self.last_probe.lock();
        let due = last_probe.is_some_and(|last| last.elapsed() >= PROBE_INTERVAL);
        if due {
            *last_probe = Some(Instant::now());
        }
        due
    }

    async fn query(self: Arc<Self>, key: QueryKey) -> Option<Message> {
        let address = self.address;
        let start = Instant::now();
        let response = match timeout(QUERY_TIMEOUT, exchange(address, &key)).await {
            Ok(Ok(message)) => Some(message),
            Ok(Err(error)) => {
                tracing::debug!(%address, %error, "upstream DNS query failed");
                None
            }
            Err(_) => None,
        };

        self.metrics.record_upstream_query(
            address,
            response.as_ref().map(|message| message.metadata.response_code),
            start.elapsed(),
        );

        let before = std::mem::replace(&mut *self.last_probe.lock(), response.is_none().then(Instant::now));
        match (before, &response) {
            (None, None) => tracing::warn!(%address, "upstream DNS server is not responding; querying it last"),
            (Some(_), Some(_)) => tracing::info!(%address, "upstream DNS server is responding again"),
            _ => {}
        }

        response
    }
}

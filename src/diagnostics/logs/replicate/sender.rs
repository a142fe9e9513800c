//! Chooses the master that takes this host's copies, and fails over.

use super::holders::Holder;
use raftsman_proto::v1::AppendLogsRequest;
use raftsman_proto::v1::log_copies_client::LogCopiesClient;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// For a request without content.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout grows with a request's size as if the link had this many bytes per second.
const SLOWEST_LINK: f64 = 256.0 * 1024.0;
/// After all masters have failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// While no master accepts copies: there is no other, or all are tiebreakers or keep no logs.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(10);
/// After a failover, the preferred master is tried again at this interval, so that the load stays spread.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(300);
/// Copies wait for that attempt, and the preferred master may still be down.
const REBALANCE_TIMEOUT: Duration = Duration::from_millis(400);
/// The least time between two reports of a failure.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Of the master's peer port.
    pub address: String,
    /// The master is known to be in this host's zone.
    pub is_in_same_zone: bool,
}

/// The cause depends on how the host's role reaches masters.
pub type ConnectError = Box<dyn std::error::Error + Send + Sync>;

#[async_trait::async_trait]
pub trait CopyTargets: Send + Sync + 'static {
    /// The masters, without this host.
    fn list(&self) -> Vec<Target>;

    /// Whether only this host's configuration has the address: the master was removed, or has a second address.
    fn may_be_removed(&self, _address: &str) -> bool {
        false
    }

    /// Must time out by itself.
    async fn connect(&self, address: &str) -> Result<Channel, ConnectError>;
}

/// Orders masters by preference: other zones first, and then by rendezvous hash.
pub(super) fn rank(host: &str, mut targets: Vec<Target>) -> Vec<String> {
    targets.sort_by_cached_key(|target| {
        let mut hasher = DefaultHasher::new();
        (host, &target.address).hash(&mut hasher);
        (target.is_in_same_zone, hasher.finish())
    });
    targets.into_iter().map(|target| target.address).collect()
}

struct Connection {
    address: String,
    channel: Channel,
    /// As of the first response.
    store_id: u64,
    since: Instant,
}

pub(super) struct Sender {
    host: Arc<str>,
    targets: Arc<dyn CopyTargets>,
    current: Option<Connection>,
    /// Only the first rejection is logged, because a warning is itself a line to copy.
    has_warned: bool,
    reported_at: Option<Instant>,
}

impl Sender {
    pub fn new(host: Arc<str>, targets: Arc<dyn CopyTargets>) -> Self {
        Self { host, targets, current: None, has_warned: false, reported_at: None }
    }

    /// Retries until it can return the master that has taken the request.
    pub async fn deliver(&mut self, request: AppendLogsRequest, bytes: usize) -> Holder {
        let timeout = REQUEST_TIMEOUT + Duration::from_secs_f64(bytes as f64 / SLOWEST_LINK);

        let mut failed = None;
        if let Some(mut current) = self.current.take() {
            if current.since.elapsed() >= REBALANCE_INTERVAL {
                current = self.rebalance(current).await;
            }
            if let Ok(store_id) = self.send(current.channel.clone(), &request, timeout).await {
                let address = current.address.clone();
                self.current = Some(current);
                return Holder { address, store_id };
            }
            failed = Some(current.address);
        }

        let mut is_retry = false;
        loop {
            let mut addresses = rank(&self.host, self.targets.list());
            addresses.sort_by_key(|address| Some(address) == failed.as_ref());

            let mut error = None;
            for address in addresses {
                match self.connect_and_send(address.clone(), &request, timeout).await {
                    Ok(connection) => {
                        let store_id = connection.store_id;
                        self.current = Some(connection);
                        return Holder { address, store_id };
                    }
                    Err(status) if status.code() == Code::Unimplemented => {}
                    Err(status) => error = Some((address, status)),
                }
            }

            let is_due = self.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL);
            if let Some((master, status)) = error.as_ref().filter(|_| is_due && !is_retry) {
                tracing::info!(%master, error = status.message(), "failed to copy logs to any master; retrying");
                self.reported_at = Some(Instant::now());
            }
            is_retry = true;
            tokio::time::sleep(if error.is_some() { RETRY_DELAY } else { UNSUPPORTED_RETRY_DELAY }).await;
        }
    }

    /// Returns a connection to the preferred master if that responds, or else `current`.
    async fn rebalance(&mut self, current: Connection) -> Connection {
        let preferred = rank(&self.host, self.targets.list()).into_iter().next();
        if let Some(address) = preferred.filter(|address| *address != current.address) {
            let probe = AppendLogsRequest::default();
            let attempt = self.connect_and_send(address, &probe, REBALANCE_TIMEOUT);
            if let Ok(Ok(connection)) = tokio::time::timeout(REBALANCE_TIMEOUT, attempt).await {
                return connection;
            }
        }
        Connection { since: Instant::now(), ..current }
    }

    async fn connect_and_send(
        &mut self,
        address: String,
        request: &AppendLogsRequest,
        timeout: Duration,
    ) -> Result<Connection, Status> {
        let channel = self.targets.connect(&address).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let store_id = self.send(channel.clone(), request, timeout).await?;
        Ok(Connection { address, channel, store_id, since: Instant::now() })
    }

    /// Returns the ID of the master's store.
    async fn send(&mut self, channel: Channel, request: &AppendLogsRequest, timeout: Duration) -> Result<u64, Status> {
        let mut client = LogCopiesClient::new(channel);
        let response = tokio::time::timeout(timeout, client.append(request.clone())).await;
        let response = response.map_err(|_| Status::deadline_exceeded("timed out"))??.into_inner();
        if let Some(reason) = response.rejections.first().filter(|_| !self.has_warned) {
            tracing::warn!(reason, "a master discarded a copy of logs");
            self.has_warned = true;
        }
        Ok(response.store_id)
    }
}

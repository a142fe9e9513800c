//! Renews the fencing lease on a dedicated thread. While heartbeats renew it, the thread holds no connection.

use super::{LeaseState, vouches};
use crate::error::AgentError;
use crate::stream::{CONNECT_TIMEOUT, Identity, LineageFile};
use parking_lot::RwLock;
use raftsman_api::heartbeat;
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::{RenewRequest, RenewResponse};
use raftsman_runtime::raise_thread_priority;
use raftsman_sys::boottime;
use raftsman_util::panic_guard::restart_on_panic;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

const RENEW_INTERVAL: Duration = heartbeat::MIN_INTERVAL;
/// If a master takes longer, the next one is tried.
const RENEW_TIMEOUT: Duration = Duration::from_millis(1500);
/// Applies while a master responds but has no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const NEXT_MASTER_DELAY: Duration = Duration::from_millis(100);

/// Renews the lease for as long as the agent runs.
pub struct LeaseRenewer {
    /// The node's TLS identity.
    pub identity: Identity,
    pub cluster_id: String,
    pub node: String,
    pub lineage: Arc<LineageFile>,
    /// Known masters, as `ip:port`.
    pub masters: Arc<RwLock<Vec<String>>>,
    /// The master that last accepted the node's stream.
    pub stream_master: Arc<RwLock<String>>,
    /// This host's address, which distinguishes it from a clone.
    pub address: IpAddr,
    /// Receives the results.
    pub state: Arc<LeaseState>,
}

impl LeaseRenewer {
    /// Starts the thread, which runs until `shutdown` is cancelled.
    ///
    /// # Errors
    /// The thread or its runtime cannot be created.
    pub fn start(self, shutdown: CancellationToken) -> Result<(), AgentError> {
        let failed =
            |error: std::io::Error| AgentError::Preflight(format!("failed to start the lease renewal thread: {error}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;

        let work = move || {
            raise_thread_priority();
            runtime.block_on(async {
                let renew = restart_on_panic("node-lease-renewer", || async {
                    tokio::join!(self.renew(), vouches::collect(&self.identity, &self.state));
                });
                tokio::select! {
                    () = renew => {}
                    () = shutdown.cancelled() => {}
                }
            });
        };

        std::thread::Builder::new().name("renewals".to_owned()).spawn(work).map(drop).map_err(failed)
    }

    async fn renew(&self) {
        let mut index: usize = rand::random_range(0..1024);
        let mut attempts: usize = 0;
        loop {
            // Time on `CLOCK_BOOTTIME` passes without a notification, also during a suspend.
            while let Some(remaining) = self.state.time_until_fallback() {
                attempts = 0;
                sleep(remaining.min(RENEW_INTERVAL / 2)).await;
            }

            let masters = self.masters.read().clone();
            // The stream's master may be why heartbeats are late, so another is tried first.
            if attempts == 0 {
                index = index_apart_from(&masters, &self.stream_master.read(), index);
            }

            if let Some(master) = masters.get(index % masters.len().max(1))
                && let Ok(endpoint) = self.identity.endpoint(master)
                && let Ok(Ok(channel)) =
                    timeout(RENEW_TIMEOUT, endpoint.connect_timeout(CONNECT_TIMEOUT).connect()).await
            {
                self.renew_at(channel).await;
                tracing::debug!(master, "stopped renewing the lease with this master");
            }
            index = index.wrapping_add(1);
            attempts = attempts.saturating_add(1);
            let random: f64 = if attempts >= masters.len() { rand::random() } else { 0.0 };
            sleep(NEXT_MASTER_DELAY + heartbeat::renewal_jitter(self.state.interval(), random)).await;
        }
    }

    /// Renews with one master until a renewal fails or heartbeats take over.
    async fn renew_at(&self, channel: Channel) {
        let client = MastersClient::new(channel);
        loop {
            let request = RenewRequest {
                cluster_id: self.cluster_id.clone(),
                node: self.node.clone(),
                address: self.address.to_string(),
                lineage: self.lineage.followed(),
            };

            let attempt = || {
                let mut client = client.clone();
                let request = request.clone();
                async move {
                    let sent = boottime();
                    Some((sent, client.renew(request).await.ok()?.into_inner()))
                }
            };

            let Some((sent, RenewResponse { term, valid_ms, interval_ms, .. })) = until_renewed(attempt).await else {
                return;
            };

            self.state.renewed(sent, Duration::from_millis(valid_ms), term, heartbeat::from_millis(interval_ms));
            if self.state.time_until_fallback().is_some() {
                return;
            }

            sleep(RENEW_INTERVAL.saturating_sub(boottime().saturating_sub(sent))).await;
        }
    }
}

/// `index`, or the next one if it selects the master `avoided`.
fn index_apart_from(masters: &[String], avoided: &str, index: usize) -> usize {
    let is_avoided = masters.get(index % masters.len().max(1)).is_some_and(|master| master == avoided);

    index.wrapping_add(usize::from(is_avoided))
}

/// Repeats a request while the master responds without a renewal, so that an election costs no TLS handshakes. All
/// attempts share one timeout: a master without a leader holds the node no longer than one that does not respond.
///
/// Returns the send time of the request that was granted, with its response.
async fn until_renewed<T, F>(mut attempt: impl FnMut() -> F) -> Option<(T, RenewResponse)>
where
    F: Future<Output = Option<(T, RenewResponse)>>,
{
    let attempts = async {
        loop {
            match attempt().await {
                Some((_, RenewResponse { renewed: false, .. })) => {}
                outcome => return outcome,
            }
            sleep(RETRY_DELAY).await;
        }
    };
    timeout(RENEW_TIMEOUT, attempts).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    /// The number of the attempt that was granted, and how many were made. `respond` returns `None` for an error.
    async fn run(respond: fn(u32) -> Option<bool>) -> (Option<u32>, u32) {
        let mut attempts = 0;
        let attempt = || {
            attempts += 1;
            ready(
                respond(attempts)
                    .map(|renewed| (attempts, RenewResponse { renewed, term: 1, valid_ms: 1, interval_ms: 0 })),
            )
        };
        let granted = until_renewed(attempt).await.map(|(number, _)| number);
        (granted, attempts)
    }

    #[test]
    fn first_attempt_avoids_the_master_of_the_stream() {
        let masters = ["m1", "m2", "m3"].map(str::to_owned);

        assert_eq!([3, 4, 5].map(|index| index_apart_from(&masters, "m2", index)), [3, 5, 5]);
        assert_eq!(index_apart_from(&[], "m2", 4), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn stays_with_a_master_during_an_election_but_not_beyond_the_timeout() {
        assert_eq!(run(|number| Some(number == 3)).await, (Some(3), 3), "the lease counts from the granted request");
        assert_eq!(run(|_| Some(false)).await, (None, 8));
        assert_eq!(run(|_| None).await, (None, 1));
    }
}

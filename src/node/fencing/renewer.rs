//! Renews the fencing lease on a dedicated thread.

use super::{LeaseState, vouches};
use crate::error::AgentError;
use crate::stream::{CONNECT_TIMEOUT, Identity};
use parking_lot::RwLock;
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

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// If a master takes longer, the next one is tried.
const RENEW_TIMEOUT: Duration = Duration::from_millis(1500);
const NEXT_MASTER_DELAY: Duration = Duration::from_millis(100);

/// Renews the lease for as long as the agent runs.
pub struct LeaseRenewer {
    /// The node's TLS identity.
    pub identity: Identity,
    pub cluster_id: String,
    pub node: String,
    /// Known masters, as `ip:port`.
    pub masters: Arc<RwLock<Vec<String>>>,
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
        loop {
            let masters = self.masters.read().clone();
            if let Some(master) = masters.get(index % masters.len().max(1))
                && let Ok(endpoint) = self.identity.endpoint(master)
                && let Ok(Ok(channel)) =
                    timeout(RENEW_TIMEOUT, endpoint.connect_timeout(CONNECT_TIMEOUT).connect()).await
            {
                self.renew_at(channel).await;
                tracing::debug!(master, "lease renewal failed; trying the next master");
            }
            index = index.wrapping_add(1);
            sleep(NEXT_MASTER_DELAY).await;
        }
    }

    /// Renews with one master until a renewal fails.
    async fn renew_at(&self, channel: Channel) {
        let mut client = MastersClient::new(channel);
        loop {
            let sent = boottime();
            let request = RenewRequest {
                cluster_id: self.cluster_id.clone(),
                node: self.node.clone(),
                address: self.address.to_string(),
            };
            let Ok(Ok(response)) = timeout(RENEW_TIMEOUT, client.renew(request)).await else { return };
            let RenewResponse { renewed, term, valid_ms } = response.into_inner();
            if !renewed {
                return;
            }
            self.state.renewed(sent, Duration::from_millis(valid_ms), term);
            sleep(RENEW_INTERVAL.saturating_sub(boottime().saturating_sub(sent))).await;
        }
    }
}

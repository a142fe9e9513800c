//! A simulated node's identity, its choice of master, and its unary calls: lease renewals and token requests.

use super::timing::{Renewals, WallClock};
use super::{REQUEST_TIMEOUT, Shared};
use crate::nodes::objects::{self, Metadata, TOKEN_SECONDS};
use anyhow::ensure;
use parking_lot::Mutex;
use raftsman_api::heartbeat::{self, MIN_INTERVAL};
use raftsman_config::Role;
use raftsman_pki::{CertificateAuthority, HostProfile, Pems};
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::{PodTokenRequest, RenewRequest};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::{Channel, Endpoint};

/// Like an agent, a node stays this long with a master that has no leader.
const LEADERLESS_TIMEOUT: Duration = Duration::from_millis(1500);
const RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(200);
/// After a refused connection, no node dials that master for this long. Thousands of attempts a second would take CPU time
/// from a master that is starting.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
const MAX_MESSAGE_SIZE: usize = 64 << 20;

/// A node's identity and lease.
pub(super) struct Host {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) address: IpAddr,
    pems: Pems,
    pub(super) clock: WallClock,
    pub(super) renewals: Mutex<Renewals>,
    pub(super) shared: Arc<Shared>,
}

impl Host {
    pub(super) fn new(number: u32, ca: &CertificateAuthority, shared: Arc<Shared>) -> anyhow::Result<Self> {
        let name = objects::name(number);
        let address = IpAddr::from(objects::address(number));
        let issued = ca.issue_host(&HostProfile {
            name: name.clone(),
            roles: vec![Role::Node],
            addresses: vec![address],
            kubernetes_service_ip: None,
            domain: "cluster.local".into(),
            extra_sans: Vec::new(),
        })?;
        let pems = Pems { ca: ca.certificate().to_owned(), certificate: issued.certificate, key: issued.key };

        Ok(Self {
            number,
            name,
            address,
            pems,
            clock: WallClock::with_random_offset(),
            renewals: Mutex::new(Renewals::new()),
            shared,
        })
    }

    pub(super) fn interval(&self) -> Duration {
        self.renewals.lock().interval
    }

    /// Until when heartbeats have renewed the lease, so that the node need not call `Renew`; `None` if that has passed.
    fn renewed_until(&self) -> Option<Instant> {
        self.renewals.lock().fallback_at()
    }

    pub(super) fn first_master(&self) -> usize {
        self.number as usize % self.shared.masters.len()
    }

    /// Whether the node has to leave this master for its first one.
    pub(super) fn must_leave(&self, master: usize) -> bool {
        master != self.first_master() && self.shared.is_rebalancing.load(Ordering::Relaxed)
    }

    pub(super) fn next_master(&self, master: usize) -> usize {
        let masters = self.shared.masters.len();
        // Like agents, half of the nodes go through the list backwards.
        let step = if self.number.is_multiple_of(2) { 1 } else { masters - 1 };
        if self.must_leave(master) { self.first_master() } else { (master + step) % masters }
    }

    /// Connects from the node's own address; otherwise the master would probe the node for NAT.
    pub(super) async fn connect(&self, master: usize) -> anyhow::Result<MastersClient<Channel>> {
        let refused_at = self.shared.connection_refused_at.lock()[master];
        ensure!(refused_at.is_none_or(|time| time.elapsed() >= RECONNECT_DELAY), "connection refused");
        let endpoint = Endpoint::from_shared(format!("https://{}", self.shared.masters[master]))?;
        let endpoint = endpoint.local_address(Some(self.address)).tls_config(self.pems.client_tls_by_address())?;
        let channel = timeout(REQUEST_TIMEOUT, endpoint.connect()).await?.map_err(anyhow::Error::from);
        if channel.as_ref().is_err_and(is_connection_refused) {
            self.shared.connection_refused_at.lock()[master] = Some(Instant::now());
        }
        Ok(MastersClient::new(channel?).max_decoding_message_size(MAX_MESSAGE_SIZE))
    }

    pub(super) async fn renew_forever(self: Arc<Self>) {
        let mut master = self.first_master();
        loop {
            // Also spreads the nodes' renewals over the interval.
            sleep(MIN_INTERVAL.mul_f64(rand::random())).await;
            while let Some(until) = self.renewed_until() {
                sleep_until(until).await;
            }

            let permit = self.shared.renewal_handshakes.acquire().await;
            // A heartbeat may have been acknowledged during the wait.
            if self.renewed_until().is_some() {
                continue;
            }
            let connected = self.connect(master).await;
            drop(permit);

            if let Ok(client) = connected {
                self.renew_at(master, client).await;
            }
            master = self.next_master(master);
        }
    }

    /// Renews until a renewal fails, heartbeats take over, or the node has to leave the master.
    async fn renew_at(&self, master: usize, mut client: MastersClient<Channel>) {
        let cluster_id = self.shared.cluster_id.clone();
        let node = self.name.clone();
        let request = RenewRequest { cluster_id, node, address: self.address.to_string(), lineage: None };

        while !self.must_leave(master) && self.renewed_until().is_none() {
            let started = Instant::now();
            loop {
                let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, client.renew(request.clone())).await else { return };
                let response = response.into_inner();
                if response.renewed {
                    self.renewals.lock().renewed(started, heartbeat::from_millis(response.interval_ms));
                    break;
                }

                if started.elapsed() >= LEADERLESS_TIMEOUT {
                    return;
                }
                sleep(RENEWAL_RETRY_DELAY).await;
            }

            sleep_until(started + MIN_INTERVAL).await;
        }
    }

    /// Returns the pod's UID, and whether it has its token.
    pub(super) async fn fetch_token(
        self: Arc<Self>,
        mut client: MastersClient<Channel>,
        pod: Metadata,
    ) -> (String, bool) {
        if !self.shared.fetches_tokens {
            return (pod.uid, true);
        }

        let request = PodTokenRequest {
            cluster_id: self.shared.cluster_id.clone(),
            node: self.name.clone(),
            namespace: pod.namespace,
            name: pod.name,
            uid: pod.uid.clone(),
            audience: String::new(),
            expiration_seconds: TOKEN_SECONDS,
        };

        let response = timeout(REQUEST_TIMEOUT, client.pod_token(request)).await;
        let response = response.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("token request timed out")));
        if let Err(status) = &response {
            self.shared.record_failure(status.message());
        }

        (pod.uid, response.is_ok())
    }
}

fn is_connection_refused(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;

    #[tokio::test]
    async fn recognizes_a_refused_connection() {
        // Bound, so that nothing else has the port, but not listening.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", socket.local_addr().unwrap())).unwrap();
        assert!(is_connection_refused(&endpoint.connect().await.unwrap_err().into()));
        assert!(!is_connection_refused(&io::Error::from(io::ErrorKind::TimedOut).into()));
    }
}

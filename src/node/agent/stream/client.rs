//! Connects to a master, and fails over to the next one with backoff.

use super::desired::DesiredState;
use super::identity::Identity;
use super::lineage::LineageFile;
use super::outbox::Outbox;
use super::session::{SessionContext, SessionEnd, run_session};
use super::tunnel::TunnelRequests;
use crate::fencing::{LeaseEpoch, LeaseState};
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use raftsman_api::heartbeat;
use raftsman_config::HostConfig;
use raftsman_node_host::state_dir;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_util::error::error_chain;
use raftsman_util::panic_guard::try_catch_async;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Uri};

/// For the TCP handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// For the TCP and TLS handshakes together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The first lease renewal completes within this time if any master can grant it.
const FIRST_RENEWAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Applies while another host is registered under this node's name.
const NAME_TAKEN_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Maintains a stream to one of the masters.
pub struct Client {
    pub identity: Identity,
    pub cluster_id: String,
    pub node: String,
    pub lineage: Arc<LineageFile>,
    /// This host's address, which distinguishes it from a clone.
    pub address: std::net::IpAddr,
    /// The configured masters, as `ip:port`.
    pub masters: Vec<String>,
    pub outbox: Arc<Outbox>,
    pub desired: DesiredState,
    /// Receives the leader's acknowledgements of heartbeats.
    pub lease: Arc<LeaseState>,
    /// The current epoch of the node's fencing lease.
    pub lease_epoch: watch::Receiver<LeaseEpoch>,
    /// All known masters, shared with the tasks that connect to them.
    pub known_masters: Arc<RwLock<Vec<String>>>,
    /// The masters that the cluster last listed, without those that are only configured. Empty before the first stream.
    pub members: Arc<RwLock<Vec<String>>>,
    /// The master that last accepted the stream. Empty before the first stream.
    pub stream_master: Arc<RwLock<String>>,
    /// The send time of the latest heartbeat that the leader acknowledged.
    pub last_acked_heartbeat: watch::Sender<Option<tokio::time::Instant>>,
    pub tunnel_requests: TunnelRequests,
    pub metrics: Arc<OperationMetrics>,
}

impl Client {
    pub fn new(config: &HostConfig, identity: Identity, desired: DesiredState, lease: &Arc<LeaseState>) -> Self {
        let masters =
            config.masters.iter().map(|master| SocketAddr::new(master.address, config.ports.peer).to_string());
        let client = Self {
            identity,
            cluster_id: config.cluster_id.clone(),
            node: config.name.clone(),
            lineage: Arc::new(LineageFile::load(&state_dir(config))),
            address: config.address,
            masters: masters.collect(),
            outbox: Arc::default(),
            desired,
            lease: Arc::clone(lease),
            lease_epoch: lease.lease_epoch(),
            known_masters: Arc::default(),
            members: Arc::default(),
            stream_master: Arc::default(),
            last_acked_heartbeat: watch::Sender::new(None),
            tunnel_requests: TunnelRequests::default(),
            metrics: Arc::default(),
        };

        // Tasks that start before the stream would back off if they found no master.
        *client.known_masters.write() = client.masters();
        client
    }

    fn masters(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        for master in self.desired.position().masters.iter().chain(&self.masters) {
            let address = master.trim_start_matches("https://").trim_end_matches('/').to_owned();
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// An announcer backs off as in a small cluster, because it loses its load balancer IPs after a few missed heartbeats.
    fn reconnect_delay(&self, rounds: u32) -> Duration {
        let is_announcer = !self.desired.announced().borrow().is_empty();
        let interval = if is_announcer { heartbeat::MIN_INTERVAL } else { self.lease.interval() };
        heartbeat::reconnect_delay(interval, rounds, rand::random())
    }

    /// Streams from one master after another until `shutdown`.
    pub async fn run(&mut self, shutdown: CancellationToken) {
        let mut rotation = Rotation {
            last: None,
            index: rand::random_range(0..self.masters().len().max(1)),
            is_reversed: rand::random(),
        };

        // A stream that starts before the first lease renewal would have to be restarted.
        let _ = tokio::time::timeout(
            FIRST_RENEWAL_TIMEOUT,
            self.lease_epoch.wait_for(|lease_epoch| lease_epoch.epoch != 0),
        )
        .await;

        let mut failures: u32 = 0;
        while !shutdown.is_cancelled() {
            let masters = self.masters();
            self.known_masters.write().clone_from(&masters);
            let Some(master) = rotation.next(&masters) else {
                tracing::error!("no masters are configured");
                break;
            };

            let mut welcomed = false;
            let mut credentials = self.identity.credentials().subscribe();
            let in_use = credentials.borrow().certificate.clone();
            let renewed = async { drop(credentials.wait_for(|pems| pems.certificate != in_use).await) };
            tokio::select! {
                () = self.stream_to(&master, &mut welcomed) => {}
                // The master checks the node's reports against the certificate of the stream's connection.
                () = renewed => tracing::info!("reconnecting with the new certificate"),
                () = shutdown.cancelled() => break,
            }

            let was_synced = welcomed && self.desired.is_complete();
            self.desired.disconnected();
            self.known_masters.write().clone_from(&self.masters());

            failures = if was_synced { 0 } else { failures.saturating_add(1) };

            // Try the other masters immediately; back off only after a full round of failures.
            let rounds = failures / u32::try_from(masters.len().max(1)).unwrap_or(1);
            if rounds > 0 {
                let delay = self.reconnect_delay(rounds);
                tokio::select! {
                    () = tokio::time::sleep(delay) => {}
                    () = shutdown.cancelled() => break,
                }
            }
        }

        self.desired.flush().await;
    }

    async fn stream_to(&mut self, master: &str, welcomed: &mut bool) {
        let start = tokio::time::Instant::now();
        let channel = match self.identity.endpoint(master) {
            Ok(endpoint) => connect_channel(&endpoint).await,
            Err(error) => Err(ConnectError::Transport(error)),
        };
        if channel.is_err() {
            self.metrics.record_stream_request(master, None, start.elapsed());
        }

        let channel = match channel.map_err(|error| error.to_string()) {
            Ok(channel) => channel,
            Err(error) if error.to_lowercase().contains("certificate") => {
                tracing::warn!(master, error, "TLS handshake with a master failed");
                return;
            }
            Err(error) => {
                tracing::debug!(master, error, "failed to connect to master");
                return;
            }
        };

        tracing::info!(master, "connected");
        let context = SessionContext {
            cluster_id: &self.cluster_id,
            node: &self.node,
            lineage: &self.lineage,
            address: self.address,
            outbox: &self.outbox,
            lease: &self.lease,
            lease_epoch: self.lease_epoch.clone(),
            known_masters: &self.known_masters,
            members: &self.members,
            stream_master: &self.stream_master,
            last_acked_heartbeat: &self.last_acked_heartbeat,
            tunnel_requests: &self.tunnel_requests,
            master,
            metrics: &self.metrics,
        };

        match try_catch_async(run_session(&context, channel, &mut self.desired, welcomed)).await {
            Ok(SessionEnd::NameTaken(reason)) => {
                tracing::error!(master, reason, "another host is registered under this node's name");
                *welcomed = false;
                tokio::time::sleep(NAME_TAKEN_RETRY_DELAY).await;
            }
            Ok(SessionEnd::MasterTooOld(error)) => {
                tracing::error!(%error, "refusing a master; this node's pods keep running");
            }
            Ok(ended) => tracing::warn!(master, reason = %ended, "stream ended; trying the next master"),
            Err(panic) => {
                panic.record("node", "handling the stream from a master");
                // Count as a failure, so that repeated panics back off.
                *welcomed = false;
            }
        }
    }
}

/// The order in which masters are tried.
struct Rotation {
    last: Option<String>,
    /// Where to continue if `last` is not in the list.
    index: usize,
    /// Half of the nodes go through the list backwards, so that those of a failed master move to two others.
    is_reversed: bool,
}

impl Rotation {
    /// The neighbor of the last master. A stream can change the list, so the next index alone could name that master again.
    fn next(&mut self, masters: &[String]) -> Option<String> {
        if let Some(position) = masters.iter().position(|master| Some(master) == self.last.as_ref()) {
            self.index = position + if self.is_reversed { masters.len() - 1 } else { 1 };
        }

        self.index = self.index.checked_rem(masters.len())?;
        self.last = masters.get(self.index).cloned();
        self.last.clone()
    }
}

/// No gRPC connection to another host was established.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{}", error_chain(.0))]
    Transport(#[from] tonic::transport::Error),
    #[error("the connection was not ready within {:?}", HANDSHAKE_TIMEOUT)]
    Timeout,
}

/// Connects with an overall timeout. The connector's own timeout covers only TCP, so a master that is lost during the
/// TLS handshake would block forever.
pub(crate) async fn connect_channel(endpoint: &Endpoint) -> Result<Channel, ConnectError> {
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, endpoint.connect_with_connector(tower::service_fn(connect_tcp))).await
    {
        Ok(connected) => connected.map_err(ConnectError::Transport),
        Err(_) => Err(ConnectError::Timeout),
    }
}

async fn connect_tcp(uri: Uri) -> std::io::Result<TokioIo<TcpStream>> {
    let address = uri.authority().map_or("", |address| address.as_str());
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    raftsman_sys::cap_tcp_rto(stream.as_fd());
    Ok(TokioIo::new(stream))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::transport::ClientTlsConfig;

    #[test]
    fn leaves_a_master_whose_place_in_the_list_has_changed() {
        let list = |names: &str| -> Vec<String> { names.split(' ').map(str::to_owned).collect() };

        for (is_reversed, changed, expected) in [(false, "a d b c", "c"), (true, "b c d a", "a"), (false, "a c", "c")] {
            let mut rotation = Rotation { last: None, index: 1, is_reversed };

            assert_eq!(rotation.next(&list("a b c")).unwrap(), "b");
            assert_eq!(rotation.next(&list(changed)).unwrap(), expected);
            assert_eq!(rotation.next(&[]), None);
        }
    }

    #[tokio::test]
    async fn times_out_when_tls_handshake_stalls() {
        // Connections succeed, but the server never responds.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap();
        let endpoint = Endpoint::new(format!("https://{address}")).unwrap();
        let endpoint = endpoint.tls_config(ClientTlsConfig::new().domain_name("m1")).unwrap();
        let error = connect_channel(&endpoint).await.unwrap_err();
        assert!(matches!(error, ConnectError::Timeout), "{error}");
    }
}

//! Renews the node's certificate when it is due or an administrator orders it, and stores the cluster's CAs.
//!
//! The request goes to a master's API port, because the peer port rejects an expired certificate in the handshake.

use super::{Client, Identity};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::RwLock;
use raftsman_config::{HostConfig, Role};
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_pki::{
    CaBundle, CaRecord, CertificateError, CertificateInfo, HostKey, NODE_RENEWAL_PATH, Pems, PkiError, RenewalOrder,
    RenewalRequest, RenewalResponse, host_client_config,
};
use raftsman_util::{http1, task};
use rand::seq::SliceRandom as _;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Timers do not follow the wall clock, which may be set or may have run during a suspend.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Applies while an order is open, or the certificate has expired or is from a previous CA. Such a node may have no stream,
/// and then learns of an order only by asking.
const URGENT_RETRY_DELAY: Duration = Duration::from_secs(3);
/// After this, the next master is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
enum RenewalError {
    /// Every master would respond the same.
    #[error("{0}")]
    Refused(String),
    #[error("no master issued a certificate: {0}")]
    Unavailable(String),
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// Keeps the node's credentials current.
#[derive(Clone)]
pub struct CertificateRenewer {
    identity: Identity,
    node: String,
    /// A host that is also a master signs its own renewals, and stores the CAs.
    is_master: bool,
    api_port: u16,
    /// The known masters' peer addresses, as `ip:port`.
    masters: Arc<RwLock<Vec<String>>>,
    orders: watch::Receiver<BTreeMap<String, RenewalOrder>>,
    ca_record: watch::Receiver<CaRecord>,
    metrics: Arc<OperationMetrics>,
}

impl CertificateRenewer {
    pub fn new(config: &HostConfig, client: &Client, cache: &ObjectCache, metrics: Arc<OperationMetrics>) -> Self {
        Self {
            identity: client.identity.clone(),
            node: config.name.clone(),
            is_master: config.has_role(Role::Master),
            api_port: config.ports.api,
            masters: Arc::clone(&client.known_masters),
            orders: cache.renewal_orders.subscribe(),
            ca_record: cache.ca_record.subscribe(),
            metrics,
        }
    }

    /// Loads replaced files and renews the certificate, until it is dropped.
    pub async fn run(self) {
        tokio::select! {
            never = self.identity.directory.follow() => match never {},
            never = self.renew_when_needed(), if !self.is_master => match never {},
            never = self.follow_ca(), if !self.is_master => match never {},
        }
    }

    async fn follow_ca(&self) -> Infallible {
        let mut record = self.ca_record.clone();
        let mut last_error = String::new();

        loop {
            let published = record.borrow_and_update().bundle.clone();
            let error = self.store_ca(&published).await.err().map(|error| error.to_string()).unwrap_or_default();
            if !error.is_empty() && error != last_error {
                tracing::warn!(error, "failed to store the cluster's CA certificates");
            }
            last_error = error;

            tokio::select! {
                Ok(()) = record.changed() => {}
                () = tokio::time::sleep(if last_error.is_empty() { CHECK_INTERVAL } else { URGENT_RETRY_DELAY }) => {}
            }
        }
    }

    /// Never stores CAs that do not include the issuer of this host's certificate.
    async fn store_ca(&self, published: &str) -> Result<(), PkiError> {
        if published.is_empty() {
            return Ok(());
        }
        let pems = self.identity.credentials().current();
        let wanted = CaBundle::parse(&pems.ca)?.merged(&CaBundle::parse(published)?);
        if !wanted.has_issued(&pems.certificate) {
            return Err(PkiError::certificate("this host", CertificateError::UnlistedIssuer));
        }
        self.identity.directory.install_ca(&pems, &wanted).await
    }

    async fn renew_when_needed(&self) -> Infallible {
        let mut orders = self.orders.clone();
        let mut credentials = self.identity.credentials().subscribe();
        let mut handled = None;
        let mut last_error = String::new();

        loop {
            let order = orders.borrow_and_update().get(&self.node).cloned();
            let pems = self.identity.credentials().current();
            let RenewalNeed { is_due, is_urgent } = renewal_need(&pems);

            let mut delay = CHECK_INTERVAL;
            if is_due || (order.is_some() && order != handled) {
                let result = self.renew(&pems).await;
                if result.is_err() {
                    self.metrics.record_renewal_error();
                }
                if matches!(result, Ok(()) | Err(RenewalError::Refused(_))) {
                    handled.clone_from(&order);
                }

                let error = result.err().map(|error| error.to_string()).unwrap_or_default();
                if error.is_empty() {
                    tracing::info!(expires = ?self.identity.not_after(), "renewed this host's certificate");
                } else if error != last_error {
                    tracing::warn!(error, "failed to renew this host's certificate");
                }

                if !error.is_empty() && (is_urgent || (order.is_some() && order != handled)) {
                    delay = URGENT_RETRY_DELAY;
                }
                last_error = error;
            }

            let ordered = async {
                if orders.wait_for(|orders| orders.get(&self.node) != order.as_ref()).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let ca_changed = async { drop(credentials.wait_for(|current| current.ca != pems.ca).await) };
            let delay = delay.mul_f64(rand::random_range(0.5..1.0));

            tokio::select! {
                () = ordered => {}
                () = ca_changed => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    /// Tries each master in turn.
    async fn renew(&self, pems: &Pems) -> Result<(), RenewalError> {
        let request = HostKey::with_key(&self.node, &pems.key)?.request;
        let request = RenewalRequest { certificate: pems.certificate.clone(), request };

        let mut masters: Vec<SocketAddr> = self.masters.read().iter().filter_map(|peer| peer.parse().ok()).collect();
        masters.shuffle(&mut rand::rng());

        let mut failures = Vec::new();
        for master in masters.into_iter().map(|peer| SocketAddr::new(peer.ip(), self.api_port)) {
            let response = timeout(REQUEST_TIMEOUT, post(master, &pems.ca, &request)).await;
            let reason = match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok((StatusCode::OK, body)) => match serde_json::from_slice::<RenewalResponse>(&body) {
                    Ok(response) => return Ok(self.identity.directory.install(pems, response.certificate).await?),
                    Err(error) => format!("invalid response: {error}"),
                },
                Ok((StatusCode::CONFLICT, body)) => return Err(RenewalError::Refused(message(&body))),
                Ok((code, body)) => format!("{code}: {}", message(&body)),
                Err(error) => error.to_string(),
            };
            failures.push(format!("{master}: {reason}"));
        }

        failures.sort();
        Err(RenewalError::Unavailable(if failures.is_empty() {
            "none is known yet".to_owned()
        } else {
            failures.join("; ")
        }))
    }
}

#[derive(Default)]
struct RenewalNeed {
    is_due: bool,
    /// The masters reject the certificate, or are about to.
    is_urgent: bool,
}

fn renewal_need(pems: &Pems) -> RenewalNeed {
    let now = jiff::Timestamp::now().as_second();
    match (CertificateInfo::parse(&pems.certificate), CertificateInfo::parse(&pems.ca)) {
        (Ok(own), Ok(ca)) => {
            // One that has expired with the CA is not due by this host's copy of the CA, which masters have extended.
            let is_urgent = own.not_after < now || own.issuer_generation < ca.generation;
            RenewalNeed { is_due: is_urgent || own.is_due(&ca, now), is_urgent }
        }
        _ => RenewalNeed::default(),
    }
}

fn message(status: &[u8]) -> String {
    serde_json::from_slice::<Value>(status).unwrap_or_default()["message"].as_str().unwrap_or_default().to_owned()
}

async fn post(master: SocketAddr, ca: &str, request: &RenewalRequest) -> Result<(StatusCode, Bytes), BoxError> {
    let tls = TlsConnector::from(host_client_config(ca, None, &[])?);
    let stream = TcpStream::connect(master).await?;
    let stream = tls.connect(ServerName::IpAddress(master.ip().into()), stream).await?;
    let (mut sender, connection) = http1::handshake(stream).await?;
    let _connection = tokio_util::task::AbortOnDropHandle::new(task::spawn(connection));
    let request = Request::post(NODE_RENEWAL_PATH)
        .header(header::HOST, master.to_string())
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(serde_json::to_vec(request)?)))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    Ok((head.status, Limited::new(body, MAX_RESPONSE_BYTES).collect().await?.to_bytes()))
}

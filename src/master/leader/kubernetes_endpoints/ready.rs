//! An HTTPS client that probes masters' `/readyz`.

use http_body_util::Empty;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use raftsman_pki::{Derived, HostCredentials, Pems};
use raftsman_util::tls::{TlsError, Trust, client_config};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

type HttpsClient = Client<HttpsConnector<HttpConnector>, Empty<bytes::Bytes>>;

/// Pools its connections; clones share the pool.
#[derive(Clone)]
pub struct ReadyClient {
    http: Arc<Derived<HttpsClient>>,
}

impl ReadyClient {
    /// A client that trusts the cluster CA.
    ///
    /// # Errors
    /// The CA certificate is invalid.
    pub fn new(credentials: &HostCredentials) -> Result<Self, TlsError> {
        let http = Derived::new(credentials.clone());
        http.get(https_client)?;
        Ok(Self { http: Arc::new(http) })
    }

    pub(crate) async fn probe(&self, master: SocketAddr, timeout: Duration) -> Readiness {
        let Ok(uri) = format!("https://{master}/readyz").parse() else { return Readiness::NotReady };
        let Ok(http) = self.http.get(https_client) else { return Readiness::NotReady };
        match tokio::time::timeout(timeout, http.get(uri)).await {
            Err(_) => Readiness::TimedOut,
            Ok(Ok(response)) if response.status().is_success() => Readiness::Ready,
            Ok(_) => Readiness::NotReady,
        }
    }
}

fn https_client(pems: &Pems) -> Result<HttpsClient, TlsError> {
    let tls = client_config(Trust::CaBundle(pems.ca.as_bytes()), None, &[])?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
    Ok(Client::builder(TokioExecutor::new()).build(connector))
}

/// The result of a readiness probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// The master reports that it is not ready, or the connection failed.
    NotReady,
    /// No response in time: the master is partitioned or busy.
    TimedOut,
}

//! An HTTPS client that probes masters' `/readyz`.

use crate::{MasterError, Pems};
use http_body_util::Empty;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use raftsman_util::tls::{Trust, client_config};
use std::net::SocketAddr;
use std::time::Duration;

/// Pools its connections; clones share the pool.
#[derive(Clone)]
pub struct ReadyClient {
    http: Client<HttpsConnector<HttpConnector>, Empty<bytes::Bytes>>,
}

impl ReadyClient {
    /// A client that trusts the cluster CA.
    ///
    /// # Errors
    /// The CA certificate is invalid.
    pub fn new(pems: &Pems) -> Result<Self, MasterError> {
        let tls = client_config(Trust::CaBundle(pems.ca.as_bytes()), None, &[])
            .map_err(|error| MasterError::Server(format!("ca.crt: {error}")))?;
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
        Ok(Self { http: Client::builder(TokioExecutor::new()).build(connector) })
    }

    pub async fn probe(&self, master: SocketAddr, timeout: Duration) -> Readiness {
        let Ok(uri) = format!("https://{master}/readyz").parse() else { return Readiness::NotReady };
        match tokio::time::timeout(timeout, self.http.get(uri)).await {
            Err(_) => Readiness::TimedOut,
            Ok(Ok(response)) if response.status().is_success() => Readiness::Ready,
            Ok(_) => Readiness::NotReady,
        }
    }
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

//! HTTPS client for the two join requests: fetching the CA without verification, then joining with it.

use anyhow::{Context, bail};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Full};
use raftsman_util::error::error_chain;
use raftsman_util::tls::{Trust, client_config};
use raftsman_util::{http1, task};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Covers the TCP connection and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A join may have to wait for an earlier membership change.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// All but `Retryable` are permanent.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinError {
    /// With the master's message.
    #[error("{0}")]
    Rejected(String),
    #[error("{server} is not a raftsman master: {message}")]
    NotAMaster { server: String, message: String },
    #[error("{server}: invalid response: {source}")]
    InvalidResponse { server: String, source: serde_json::Error },
    /// The master is busy or unreachable.
    #[error("{}", error_chain(.0.as_ref()))]
    Retryable(anyhow::Error),
}

/// A client for one master.
pub(super) struct MasterClient {
    server: String,
    host: String,
    tls: TlsConnector,
}

impl MasterClient {
    /// Does not verify the server's certificate. Only for use before the CA is known.
    pub(super) fn unverified(server: &str) -> anyhow::Result<Self> {
        Self::new(server, client_config(Trust::SkipVerify, None, &[])?)
    }

    /// Accepts only servers with a certificate from this CA.
    pub(super) fn with_ca(server: &str, ca_pem: &str) -> anyhow::Result<Self> {
        let tls = client_config(Trust::CaBundle(ca_pem.as_bytes()), None, &[]);
        Self::new(server, tls.context("invalid cluster CA certificate")?)
    }

    fn new(server: &str, tls: ClientConfig) -> anyhow::Result<Self> {
        let server =
            if server.contains(':') && !server.ends_with(']') { server.to_owned() } else { format!("{server}:6443") };
        let Some((host, _)) = server.rsplit_once(':') else {
            bail!("--join {server:?}: expected HOST:PORT of a master's API")
        };
        let host = host.trim_matches(['[', ']']).to_owned();
        Ok(Self { server, host, tls: TlsConnector::from(Arc::new(tls)) })
    }

    /// Sends a request and parses the JSON response.
    pub(super) async fn request_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        bearer: Option<&str>,
        body: &impl Serialize,
    ) -> Result<T, JoinError> {
        let (code, text) = self.send(method, path, bearer, body).await.map_err(JoinError::Retryable)?;
        if code == 200 {
            let invalid = |source| JoinError::InvalidResponse { server: self.server.clone(), source };
            return serde_json::from_slice(&text).map_err(invalid);
        }

        let status: Value = serde_json::from_slice(&text).unwrap_or_default();
        let message = status["message"].as_str().map_or_else(|| format!("HTTP status {code}"), str::to_owned);
        match code {
            408 | 429 | 503 => Err(JoinError::Retryable(anyhow::anyhow!("{}: {message}", self.server))),
            404 => Err(JoinError::NotAMaster { server: self.server.clone(), message }),
            _ => Err(JoinError::Rejected(message)),
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        bearer: Option<&str>,
        body: &impl Serialize,
    ) -> anyhow::Result<(u16, Bytes)> {
        let unreachable = || format!("master {} cannot be reached", self.server);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, async {
            let stream = TcpStream::connect(&self.server).await?;
            let name = ServerName::try_from(self.host.clone()).map_err(std::io::Error::other)?;
            self.tls.connect(name, stream).await
        });
        let stream = match connected.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(with_clock_hint(error)).with_context(unreachable),
            Err(_) => bail!("{}: no response within {} s", unreachable(), CONNECT_TIMEOUT.as_secs()),
        };

        let (mut sender, connection) = http1::handshake(stream).await?;
        // Aborted once the response is complete.
        let connection = task::spawn(connection);

        let mut request = Request::builder().method(method).uri(path).header(header::HOST, &self.server);
        if let Some(token) = bearer {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let body = Full::new(Bytes::from(serde_json::to_vec(body)?));
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body)?;

        let result = tokio::time::timeout(RESPONSE_TIMEOUT, async {
            let response = sender.send_request(request).await?;
            let code = response.status().as_u16();
            Ok::<_, hyper::Error>((code, response.into_body().collect().await?.to_bytes()))
        });
        let result = result.await;
        connection.abort();

        result
            .with_context(|| format!("master {}: no response within {} s", self.server, RESPONSE_TIMEOUT.as_secs()))?
            .with_context(unreachable)
    }
}

/// Adds a hint about the clock, the usual cause of an expired or not yet valid certificate.
fn with_clock_hint(error: std::io::Error) -> anyhow::Error {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let is_validity_error = matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()),
        Some(rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
        ))
    );

    let error = anyhow::Error::from(error);
    if is_validity_error {
        error.context("its certificate has expired or is not yet valid; check this host's clock")
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::with_clock_hint;
    use rustls::CertificateError;

    #[test]
    fn only_validity_errors_get_the_clock_hint() {
        for (error, expected) in [
            (CertificateError::Expired, true),
            (CertificateError::NotValidYet, true),
            (CertificateError::UnknownIssuer, false),
        ] {
            let error = with_clock_hint(std::io::Error::other(rustls::Error::InvalidCertificate(error)));
            assert_eq!(error.to_string().contains("clock"), expected, "{error}");
        }
    }
}

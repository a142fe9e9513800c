//! The cluster client that commands use.

use crate::connect::error::{AttemptError, ClientError, ConnectError};
use crate::connect::lines::Lines;
use crate::connect::masters::{Failover, Masters, ServedBy};
use crate::connect::transport::direct_client_over;
use crate::kubeconfig::{Access, Target};
use anyhow::Context;
use http::{Method, Request, Response};
use hyper_util::client::legacy::connect::HttpConnector;
use kube::Client;
use kube::client::Body;
use raftsman_util::error::{causes, error_chain};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tower::ServiceExt as _;

/// `Accept` header that requests server-side printing (a `Table`), as kubectl does.
pub const ACCEPT_TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

/// A quiet watch looks the same as one on a lost master, so the kernel probes idle connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection whose probes or requests stay unacknowledged this long is closed.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Builds a client for a single server within the cluster, without failover or a proxy.
pub fn single_server_client(config: kube::Config) -> anyhow::Result<Client> {
    install_crypto_provider();

    let mut tcp = HttpConnector::new();
    tcp.set_keepalive(Some(PROBE_INTERVAL));
    tcp.set_keepalive_interval(Some(PROBE_INTERVAL));
    tcp.set_tcp_user_timeout(Some(ACK_TIMEOUT));

    direct_client_over(&config, tcp).context("invalid kubeconfig credentials")
}

fn install_crypto_provider() {
    // Fails only if a provider is already installed, which is fine.
    let _ = rustls::crypto::CryptoProvider::clone(&raftsman_util::tls::provider()).install_default();
}

/// A client that sends each request to an available master.
#[derive(Clone)]
pub struct Cluster {
    masters: Arc<Masters>,
    client: Client,
    namespace: String,
    /// Server warnings already printed, for deduplication.
    warned: Arc<Mutex<BTreeSet<String>>>,
}

impl Cluster {
    /// Creates a client from the flags and the kubeconfig.
    pub async fn open(target: &Target) -> anyhow::Result<Self> {
        let cluster = Self::from_access(&Access::find(target).await?)?;
        if target.overrides.match_server_version {
            crate::version::require_same(&cluster).await?;
        }
        Ok(cluster)
    }

    pub fn from_access(access: &Access) -> anyhow::Result<Self> {
        install_crypto_provider();
        let masters = Arc::new(Masters::new(access)?);
        let client = Client::new(Failover(Arc::clone(&masters)), access.namespace.clone());
        Ok(Self { masters, client, namespace: access.namespace.clone(), warned: Arc::default() })
    }

    /// A kube client with failover.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Opens a WebSocket, and prints the server's warnings, which kube does not return.
    pub async fn connect(&self, request: Request<Vec<u8>>) -> kube::Result<kube::client::Connection> {
        let cluster = self.clone();
        let service = Failover(Arc::clone(&self.masters)).map_response(move |response: Response<Body>| {
            cluster.warn_of(&response);
            response
        });

        Client::new(service, self.namespace.clone()).connect(request).await
    }

    /// Access to individual masters.
    pub fn masters(&self) -> &Arc<Masters> {
        &self.masters
    }

    /// The namespace from the flag or the kubeconfig context.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Sends a request. A non-2xx response becomes [`ClientError::Status`].
    pub async fn send(&self, request: Request<Vec<u8>>) -> Result<Response<Body>, ClientError> {
        let operation = format!("{} {}", request.method(), request.uri().path());
        let response =
            self.client.send(request.map(Body::from)).await.map_err(|error| connect_failure(&operation, error))?;

        self.warn_of(&response);

        if response.status().is_success() {
            return Ok(response);
        }

        let code = response.status();
        let bytes = response.into_body().collect_bytes().await.map_err(|error| connect_failure(&operation, error))?;
        match serde_json::from_slice::<Value>(&bytes) {
            Ok(status) if status["kind"] == "Status" => Err(ClientError::Status(Box::new(status))),
            _ => Err(ClientError::Status(Box::new(serde_json::json!({
                "kind": "Status",
                "code": code.as_u16(),
                "message": format!("{operation}: {code}: {}", String::from_utf8_lossy(&bytes).trim()),
            })))),
        }
    }

    fn warn_of(&self, response: &Response<Body>) {
        for header in response.headers().get_all(http::header::WARNING) {
            self.warn(header.to_str().unwrap_or_default());
        }
    }

    /// Prints a `Warning` header (`299 - "text"`), once per text.
    fn warn(&self, header: &str) {
        let Some(text) = parse_warning(header) else { return };
        if self.warned.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone()) {
            crate::output::warnings::warn(&text);
        }
    }

    /// Gets JSON with the given `Accept` header.
    pub async fn get(&self, path: &str, accept: &str) -> Result<Value, ClientError> {
        let request = build_request(Method::GET, path, Some(("accept", accept)), Vec::new())?;
        self.json(request).await
    }

    /// Reads plain JSON.
    pub async fn read(&self, path: &str) -> Result<Value, ClientError> {
        self.get(path, "application/json").await
    }

    /// Sends a JSON body and parses the response.
    pub async fn write(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, ClientError> {
        let bytes = serde_json::to_vec(body).map_err(|error| invalid_response(path, error))?;
        self.json(build_request(method, path, Some(("content-type", content_type)), bytes)?).await
    }

    /// Streams a response line by line.
    pub async fn lines(&self, path: &str, accept: &str) -> Result<Lines, ClientError> {
        let response = self.send(build_request(Method::GET, path, Some(("accept", accept)), Vec::new())?).await?;
        Ok(Lines::new(response, Arc::clone(&self.masters)))
    }

    /// Reads a whole JSON response within `--request-timeout`.
    async fn json(&self, request: Request<Vec<u8>>) -> Result<Value, ClientError> {
        let operation = format!("{} {}", request.method(), request.uri().path());
        let Some(limit) = self.masters.request_timeout() else { return self.fetch_json(&operation, request).await };
        let result = tokio::time::timeout(limit, self.fetch_json(&operation, request)).await;
        result.unwrap_or_else(|_| Err(ConnectError::Timeout { what: operation.clone(), limit }.into()))
    }

    async fn fetch_json(&self, operation: &str, request: Request<Vec<u8>>) -> Result<Value, ClientError> {
        // The body can break off after successful headers. Retry once if the request is a GET.
        let retry = (request.method() == Method::GET).then(|| request.clone());
        let method = request.method().to_string();
        let path = request.uri().path().to_owned();

        let response = self.send(request).await?;
        let served = response.extensions().get::<ServedBy>().map_or(0, |served| served.0);
        let bytes = match (response.into_body().collect_bytes().await, retry) {
            (Ok(bytes), _) => bytes,
            (Err(_), Some(request)) => {
                let body = self.send(request).await?.into_body();
                body.collect_bytes().await.map_err(|error| connect_failure(operation, error))?
            }
            (Err(error), None) => {
                let server = self.masters.name(served);
                let reason = AttemptError::Body(Arc::new(error));
                return Err(ConnectError::OutcomeUnknown { server, method, path, reason }.into());
            }
        };

        crate::json::parse_response(&bytes).map_err(|error| invalid_response(operation, error))
    }
}

fn build_request(
    method: Method,
    path: &str,
    header: Option<(&str, &str)>,
    body: Vec<u8>,
) -> Result<Request<Vec<u8>>, ClientError> {
    let mut request = Request::builder().method(method).uri(path);
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    request.body(body).map_err(|error| invalid_response(path, error))
}

/// Extracts the text of a `Warning` header with code 299 (RFC 7234).
fn parse_warning(header: &str) -> Option<String> {
    let quoted = header.strip_prefix("299 ")?.split_once(' ')?.1.trim();
    let inner = quoted.strip_prefix('"')?.rsplit_once('"')?.0;
    let mut text = String::new();
    let mut chars = inner.chars();
    while let Some(ch) = chars.next() {
        text.extend(if ch == '\\' { chars.next() } else { Some(ch) });
    }
    Some(text)
}

fn invalid_response(operation: &str, source: impl std::error::Error + Send + Sync + 'static) -> ClientError {
    ClientError::InvalidResponse { what: operation.to_owned(), source: Box::new(source) }
}

/// Unwraps a [`ConnectError`] that the kube client has wrapped. Any other error counts as unreachable.
fn connect_failure(operation: &str, error: kube::Error) -> ClientError {
    let wrapped = causes(&error).find_map(|cause| cause.downcast_ref::<ConnectError>());
    let unreachable = || ConnectError::Unreachable { tried: vec![format!("{operation}: {}", error_chain(&error))] };

    ClientError::Connect(wrapped.cloned().unwrap_or_else(unreachable))
}

#[cfg(test)]
mod tests {
    use super::parse_warning;

    #[test]
    fn parses_warning_header() {
        assert_eq!(parse_warning(r#"299 - "unknown field \"spec.x\"""#).as_deref(), Some(r#"unknown field "spec.x""#));
        assert_eq!(parse_warning("199 - \"odd\""), None);
        assert_eq!(parse_warning("299"), None);
    }
}

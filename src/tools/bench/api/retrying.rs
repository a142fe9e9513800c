//! An API client that retries and fails over between servers.

use super::client::ApiClient;
use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use http::{Method, StatusCode};
use raftsman_util::error::error_chain;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::ClientConfig;

const JSON: &str = "application/json";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A request is not repeated after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// Short, because it limits the resolution of failover times.
const RETRY_DELAY: Duration = Duration::from_millis(10);
const THROTTLED_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Every write may be sent twice, so it must be idempotent.
pub(crate) struct RetryingClient {
    addresses: Vec<SocketAddr>,
    tls: Arc<ClientConfig>,
    connection: Mutex<Connection>,
}

#[derive(Default)]
struct Connection {
    /// Selects the server; incremented for each new connection.
    server: usize,
    client: Option<ApiClient>,
}

impl RetryingClient {
    pub(crate) fn new(addresses: Vec<SocketAddr>, tls: Arc<ClientConfig>) -> Self {
        Self { addresses, tls, connection: Mutex::default() }
    }

    /// Connects to this server, and uses it until the connection fails.
    pub(crate) async fn use_server(&self, server: usize) -> anyhow::Result<()> {
        *self.connection.lock().await = Connection { server, client: Some(self.connect(server).await?) };
        Ok(())
    }

    /// Returns `Null` if there is no such object.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        match self.call(Method::GET, path, JSON, Bytes::new(), StatusCode::NOT_FOUND).await? {
            Some(body) => serde_json::from_slice(&body).with_context(|| format!("{path}: invalid response")),
            None => Ok(Value::Null),
        }
    }

    /// Succeeds if the object already exists.
    pub(crate) async fn create(&self, path: &str, object: &Value) -> anyhow::Result<()> {
        self.call(Method::POST, path, JSON, object.to_string().into(), StatusCode::CONFLICT).await.map(drop)
    }

    /// `format` is the patch's media subtype. Succeeds if there is no such object.
    pub(crate) async fn patch(&self, path: &str, format: &str, patch: &Value) -> anyhow::Result<()> {
        let content_type = format!("application/{format}");
        self.call(Method::PATCH, path, &content_type, patch.to_string().into(), StatusCode::NOT_FOUND).await.map(drop)
    }

    /// Succeeds if there is no such object.
    pub(crate) async fn delete(&self, path: &str) -> anyhow::Result<()> {
        self.call(Method::DELETE, path, JSON, Bytes::new(), StatusCode::NOT_FOUND).await.map(drop)
    }

    /// The response's body; `None` if its status is `tolerated`.
    async fn call(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
        tolerated: StatusCode,
    ) -> anyhow::Result<Option<Bytes>> {
        let start = Instant::now();
        loop {
            let (error, delay) = match self.attempt(method.clone(), path, content_type, body.clone()).await {
                Ok((code, response)) if code.is_success() => return Ok(Some(response)),
                Ok((code, _)) if code == tolerated => return Ok(None),
                Ok((code, response)) => {
                    let error = anyhow!("{method} {path}: {code}: {}", String::from_utf8_lossy(&response));
                    match code {
                        StatusCode::TOO_MANY_REQUESTS => (error, THROTTLED_RETRY_DELAY),
                        _ if code.is_server_error() => (error, RETRY_DELAY),
                        _ => return Err(error),
                    }
                }
                Err(error) => (error, RETRY_DELAY),
            };

            ensure!(
                start.elapsed() < RETRY_TIMEOUT,
                "{method} {path} failed for {RETRY_TIMEOUT:?}: {}",
                error_chain(error.as_ref())
            );
            sleep(delay).await;
        }
    }

    async fn attempt(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let (server, client) = self.current().await?;
        let response = timeout(REQUEST_TIMEOUT, client.request(method, path, content_type, body)).await;
        let response = response.unwrap_or_else(|_| Err(anyhow!("no response within {REQUEST_TIMEOUT:?}")));

        if response.is_err() {
            let mut connection = self.connection.lock().await;
            // A concurrent request may have failed over already.
            if connection.server == server {
                connection.client = None;
            }
        }

        response
    }

    async fn current(&self) -> anyhow::Result<(usize, ApiClient)> {
        let mut connection = self.connection.lock().await;
        if let Some(client) = &connection.client {
            return Ok((connection.server, client.clone()));
        }
        connection.server += 1;
        let client = self.connect(connection.server).await?;
        connection.client = Some(client.clone());
        Ok((connection.server, client))
    }

    async fn connect(&self, server: usize) -> anyhow::Result<ApiClient> {
        let address = self.addresses[server % self.addresses.len()];
        let connecting = timeout(REQUEST_TIMEOUT, ApiClient::connect(address, self.tls.clone()));
        connecting.await.with_context(|| format!("cannot connect to {address}"))?
    }
}

//! API requests to a specific master, without failover, so that a test knows which master returned which response.

use crate::cluster::Cluster;
use anyhow::{Result, ensure};
use futures::AsyncBufRead;
use futures::AsyncBufReadExt as _;
use futures::io::Lines;
use http::{Method, Request};
use kube::client::Body;
use kube::config::AuthInfo;
use kube::{Client, Config};
use raftsman_client::connect::{Cluster as Connection, NoResponse, single_server_client};
use raftsman_client::kubeconfig::{Access, Target};
use serde_json::Value;
use std::pin::Pin;
use std::time::Duration;

/// Longer than any request takes, even on an overloaded machine. Periods without responses are checked separately.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// One API client per master.
#[derive(Clone)]
pub struct MasterClients {
    connection: Connection,
    names: Vec<String>,
    /// Client configuration for the virtual IP.
    vip_config: Config,
    timeout: Duration,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq)]
pub enum ApiResult {
    /// A master responded with this status code and body.
    Response(u16, Value),
    /// The request was certainly not executed, because no connection was made.
    NotSent(String),
    /// No response arrived; the request may or may not have been executed.
    Unknown(String),
}

/// Lines of a watch.
pub type WatchLines = Lines<Pin<Box<dyn AsyncBufRead + Send>>>;

impl MasterClients {
    /// Creates clients for a cluster's masters from the admin kubeconfig.
    ///
    /// # Errors
    /// The kubeconfig cannot be read.
    pub async fn open(cluster: &Cluster) -> Result<Self> {
        Self::open_as(cluster, None).await
    }

    /// Like [`Self::open`], but impersonates `user` if there is one.
    ///
    /// # Errors
    /// The kubeconfig cannot be read.
    pub async fn open_as(cluster: &Cluster, user: Option<&str>) -> Result<Self> {
        Self::open_with(cluster, |admin| AuthInfo { impersonate: user.map(str::to_owned), ..admin }).await
    }

    /// Like [`Self::open`], but with no credentials other than a bearer token.
    ///
    /// # Errors
    /// The kubeconfig cannot be read.
    pub async fn open_with_token(cluster: &Cluster, token: String) -> Result<Self> {
        Self::open_with(cluster, |_| AuthInfo { token: Some(token.into()), ..AuthInfo::default() }).await
    }

    /// `credentials` is given those of the administrator.
    async fn open_with(cluster: &Cluster, credentials: impl FnOnce(AuthInfo) -> AuthInfo) -> Result<Self> {
        let kubeconfig = Some(cluster.dir().join("admin.kubeconfig"));
        let mut access = Access::find(&Target { kubeconfig, ..Target::default() }).await?;
        // Only the request timeout applies. A connect timeout would include the TLS handshake, which takes seconds on an
        // overloaded machine, and the up to 3 s for which a leadership transfer holds back new connections.
        access.config.connect_timeout = None;
        access.config.auth_info = credentials(std::mem::take(&mut access.config.auth_info));
        let connection = Connection::from_access(&access)?;

        let mut names = Vec::new();
        for server in connection.masters().servers() {
            let host = server.host().unwrap_or_default();
            let named = cluster.masters().into_iter().find(|name| cluster.address(name).is_ok_and(|ip| ip == host));
            names.extend(named.map(str::to_owned));
        }

        let host = access.config.cluster_url.host().unwrap_or_default();
        let is_master_address = |name: &&str| cluster.address(name).is_ok_and(|ip| ip == host);
        ensure!(!cluster.masters().iter().any(is_master_address), "the kubeconfig does not use a virtual IP");

        Ok(Self { connection, names, vip_config: access.config, timeout: REQUEST_TIMEOUT })
    }

    /// Replaces the default timeout of each request.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Creates a client for the virtual IP; it has no connection yet.
    ///
    /// # Errors
    /// The credentials are invalid.
    pub fn vip_client(&self) -> Result<Client> {
        single_server_client(self.vip_config.clone())
    }

    /// The masters' names, in index order.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Sends a request to the master at `index`.
    pub async fn request(&self, index: usize, method: Method, path: &str, body: Option<&Value>) -> ApiResult {
        match self.connection.masters().client(index) {
            Some(client) => request_within(self.timeout, client, method, path, body).await,
            None => ApiResult::NotSent("no such master".to_owned()),
        }
    }

    /// Sends a request to each master in turn, until one accepts or refuses it. It may thus be executed several times.
    pub async fn request_any(&self, method: Method, path: &str, body: Option<&Value>) -> ApiResult {
        let mut result = ApiResult::NotSent("there is no master".to_owned());
        for index in 0..self.names.len() {
            result = self.request(index, method.clone(), path, body).await;
            if matches!(result, ApiResult::Response(0..500, _)) {
                break;
            }
        }

        result
    }

    /// GETs a path from the master at `index`.
    ///
    /// # Errors
    /// There is no successful response.
    pub async fn get(&self, index: usize, path: &str) -> Result<Value> {
        match self.request(index, Method::GET, path, None).await {
            ApiResult::Response(200..=299, value) => Ok(value),
            other => anyhow::bail!("{path} of {}: {}", self.name(index), other.describe()),
        }
    }

    pub fn name(&self, index: usize) -> &str {
        self.names.get(index).map_or("?", String::as_str)
    }

    /// Starts a watch on the master at `index`.
    ///
    /// # Errors
    /// The status code and message; the code is 0 if there was no response.
    pub async fn watch(&self, index: usize, path: &str) -> Result<WatchLines, (u16, String)> {
        let opening = async {
            let no_response = |reason: String| (0, reason);
            let client =
                self.connection.masters().client(index).ok_or_else(|| no_response("no such master".to_owned()))?;
            let request = Request::get(path).body(Vec::new()).map_err(|error| no_response(error.to_string()))?;

            match client.request_stream(request).await {
                Ok(read) => {
                    let read: Pin<Box<dyn AsyncBufRead + Send>> = Box::pin(read);
                    Ok(read.lines())
                }
                Err(kube::Error::Api(status)) => Err((status.code, status.message.clone())),
                Err(error) => Err(no_response(NoResponse::from_error(&error).to_string())),
            }
        };

        tokio::time::timeout(self.timeout, opening).await.unwrap_or_else(|_| Err((0, "no response".to_owned())))
    }
}

/// Sends a request to the server that `client` is connected to.
pub async fn request(client: &Client, method: Method, path: &str, body: Option<&Value>) -> ApiResult {
    request_within(REQUEST_TIMEOUT, client, method, path, body).await
}

async fn request_within(
    timeout: Duration,
    client: &Client,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> ApiResult {
    let sent = async {
        let mut request = Request::builder().method(&method).uri(path).header("accept", "application/json");
        if body.is_some() {
            let patch = method == Method::PATCH;
            let kind = if patch { "application/merge-patch+json" } else { "application/json" };
            request = request.header("content-type", kind);
        }
        let bytes = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let Ok(request) = request.body(Body::from(bytes)) else {
            return ApiResult::NotSent(format!("invalid path {path}"));
        };

        let response = match client.send(request).await {
            Ok(response) => response,
            Err(error) => {
                return match NoResponse::from_error(&error) {
                    // The connection was refused, so the request was never read.
                    reason @ NoResponse::Refused => ApiResult::NotSent(reason.to_string()),
                    reason => ApiResult::Unknown(reason.to_string()),
                };
            }
        };

        let code = response.status().as_u16();
        match response.into_body().collect_bytes().await {
            Ok(bytes) => ApiResult::Response(code, serde_json::from_slice(&bytes).unwrap_or_else(|_| text(&bytes))),
            Err(error) => ApiResult::Unknown(format!("the response was interrupted: {error}")),
        }
    };

    let timed_out = || ApiResult::Unknown(format!("no response within {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, sent).await.unwrap_or_else(|_| timed_out())
}

fn text(bytes: &[u8]) -> Value {
    Value::String(String::from_utf8_lossy(bytes).into_owned())
}

impl ApiResult {
    /// Whether the request may have reached a master.
    pub fn was_sent(&self) -> bool {
        !matches!(self, Self::NotSent(_))
    }

    /// A human-readable description.
    pub fn describe(&self) -> String {
        match self {
            Self::Response(code, value) => match value["message"].as_str().or(value.as_str()) {
                Some(message) => format!("{code}: {message}"),
                None => code.to_string(),
            },
            Self::NotSent(reason) | Self::Unknown(reason) => reason.clone(),
        }
    }
}

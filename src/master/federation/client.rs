//! An HTTPS client for one of the hub's servers.

use http::Method;
use http::header::CONTENT_TYPE;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_federation::membership::api::{Connection, PATH};
use raftsman_util::error::root_cause;
use raftsman_util::tls::{TlsError, Trust, client_config};
use serde_json::Value;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A burst of writes opens a connection for each, which would otherwise occupy the hub.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const WATCH_START_TIMEOUT: Duration = Duration::from_secs(30);
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Bounds what a hub can make a member buffer: one page of a list, or one watch event.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
const MAX_MESSAGE_CHARS: usize = 600;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HubError {
    #[error(transparent)]
    InvalidServer(#[from] InvalidServerUrl),
    #[error("the hub's CA certificate is invalid: {0}")]
    InvalidCa(#[source] TlsError),
    #[error("no address of the hub is known")]
    NoServers,
    #[error("{server}: {}", root_cause(source))]
    Transport { server: String, source: reqwest::Error },
    #[error("{server}: the watch did not start")]
    WatchTimedOut { server: String },
    #[error("{server}: the response is too large")]
    ResponseTooLarge { server: String },
    #[error("{server}: {source}")]
    InvalidJson { server: String, source: serde_json::Error },
    /// The response is JSON, but not of the expected type.
    #[error("{server}: invalid response: {source}")]
    InvalidResponse { server: String, source: serde_json::Error },
    #[error("the hub responded: {message}")]
    Status { code: u16, message: String },
    /// The failure of each server.
    #[error("this cluster's masters cannot use the hub: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Unavailable(Vec<HubError>),
    /// The hub cannot issue credentials to itself.
    #[error(transparent)]
    IssueCredentials(Status),
    #[error("storing the credentials: {0}")]
    StoreCredentials(#[source] Status),
}

#[derive(Debug, thiserror::Error)]
#[error("invalid server {url:?}: use https://HOST:PORT")]
pub(crate) struct InvalidServerUrl {
    url: String,
}

impl HubError {
    /// The status code of the hub's response, if there was one.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// The hub does not accept the credentials.
    pub fn is_denied(&self) -> bool {
        matches!(self.code(), Some(401 | 403))
    }

    fn from_status(code: u16, status: &Value) -> Self {
        let message = status["message"].as_str().map_or_else(|| format!("HTTP {code}"), str::to_owned);
        let printable = message.chars().filter(|c| !c.is_control());
        Self::Status { code, message: printable.take(MAX_MESSAGE_CHARS).collect() }
    }
}

/// Normalizes a server's URL. It has no path, so a hub cannot choose what a member's master requests.
pub(crate) fn server_url(text: &str) -> Result<String, InvalidServerUrl> {
    let url = url::Url::parse(text).ok().filter(|url| url.scheme() == "https" && url.path() == "/");
    let origin = url.map(|url| url.origin().ascii_serialization());
    origin.ok_or_else(|| InvalidServerUrl { url: text.to_owned() })
}

pub(crate) struct Endpoint {
    pub server: String,
    bearer: String,
    http: reqwest::Client,
}

impl Endpoint {
    pub fn new(connection: &Connection, server: &str) -> Result<Self, HubError> {
        let server = server_url(server)?;
        let tls = client_config(Trust::CaBundle(connection.ca.as_bytes()), None, &[]).map_err(HubError::InvalidCa)?;

        let http = reqwest::Client::builder()
            .user_agent(concat!("raftsman-federation/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT)
            .tcp_keepalive(KEEPALIVE)
            .https_only(true)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .tls_backend_preconfigured(tls)
            .build()
            .map_err(|source| HubError::Transport { server: server.clone(), source })?;

        Ok(Self { server, bearer: connection.bearer.clone(), http })
    }

    /// Calls one of the federation's routes.
    pub async fn call(&self, route: &str, body: &Value, timeout: Duration) -> Result<Value, HubError> {
        self.write(Method::POST, &format!("{PATH}/{route}"), body, timeout).await
    }

    pub async fn write(&self, method: Method, path: &str, body: &Value, timeout: Duration) -> Result<Value, HubError> {
        let request = self.request(method, path).header(CONTENT_TYPE, "application/json").body(body.to_string());
        self.send(request.timeout(timeout)).await?.json().await
    }

    pub async fn get(&self, path: &str, query: &[(&str, &str)], timeout: Duration) -> Result<Value, HubError> {
        self.send(self.request(Method::GET, path).query(query).timeout(timeout)).await?.json().await
    }

    pub async fn watch(&self, path: &str, resource_version: &str) -> Result<Body, HubError> {
        let query = [("watch", "true"), ("allowWatchBookmarks", "true"), ("resourceVersion", resource_version)];
        let started =
            tokio::time::timeout(WATCH_START_TIMEOUT, self.send(self.request(Method::GET, path).query(&query)));
        started.await.map_err(|_| HubError::WatchTimedOut { server: self.server.clone() })?
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}{path}", self.server)).bearer_auth(&self.bearer)
    }

    async fn send(&self, request: reqwest::RequestBuilder) -> Result<Body, HubError> {
        let response = request.send().await;
        let response = response.map_err(|source| HubError::Transport { server: self.server.clone(), source })?;
        let code = response.status();
        let body = Body { server: self.server.clone(), response, buffer: Vec::new(), scanned: 0 };
        if code.is_success() {
            return Ok(body);
        }
        Err(HubError::from_status(code.as_u16(), &body.json().await.unwrap_or_default()))
    }
}

/// A response that is read as one JSON value, or as watch events.
pub(crate) struct Body {
    server: String,
    response: reqwest::Response,
    buffer: Vec<u8>,
    /// This many bytes of `buffer` hold no line break.
    scanned: usize,
}

impl Body {
    /// Returns `false` at the end.
    async fn fill(&mut self) -> Result<bool, HubError> {
        let chunk = self.response.chunk().await;
        let chunk = chunk.map_err(|source| HubError::Transport { server: self.server.clone(), source })?;
        let Some(chunk) = chunk else { return Ok(false) };
        if self.buffer.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(HubError::ResponseTooLarge { server: self.server.clone() });
        }
        self.buffer.extend_from_slice(&chunk);
        Ok(true)
    }

    async fn json(mut self) -> Result<Value, HubError> {
        while self.fill().await? {}
        self.parse(&self.buffer)
    }

    fn parse(&self, json: &[u8]) -> Result<Value, HubError> {
        serde_json::from_slice(json).map_err(|source| HubError::InvalidJson { server: self.server.clone(), source })
    }

    /// The next watch event; `None` when the hub ends the watch. Cancel safe.
    pub async fn next_event(&mut self) -> Result<Option<Value>, HubError> {
        loop {
            if let Some(offset) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=self.scanned + offset).collect();
                self.scanned = 0;

                let event = self.parse(&line)?;
                if event["type"] == "ERROR" {
                    let code = event.int("object.code").and_then(|code| u16::try_from(code).ok());
                    return Err(HubError::from_status(code.unwrap_or(500), &event["object"]));
                }
                return Ok(Some(event));
            }

            self.scanned = self.buffer.len();
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }
}

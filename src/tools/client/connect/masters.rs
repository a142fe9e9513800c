//! Failover: a request goes to the master that responded last, and to the next one if that master is down.
//!
//! A request that was never sent (no connection) is always retried. One that was sent but got no response is retried
//! only if it is idempotent; otherwise the caller gets [`ConnectError::OutcomeUnknown`].

use crate::connect::error::{AttemptError, ConnectError, is_node_unreachable_message};
use crate::connect::no_response::NoResponse;
use crate::connect::transport::direct_client;
use crate::connect::tunnel;
use crate::kubeconfig::Access;
use anyhow::Context as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use kube::client::Body;
use kube::{Client, Config};
use raftsman_util::error::causes;
use raftsman_util::proxy::Proxies;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tower::{BoxError, Service};

/// How many times all masters are tried before giving up.
const MAX_ROUNDS: u32 = 3;
/// A node is considered down once this many masters cannot reach it. Each attempt may cost a connect timeout.
const MAX_NODE_ATTEMPTS: u32 = 2;
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Time until the response headers of an idempotent request, in the first attempt. It doubles with each timeout, up to
/// [`MAX_TIMEOUT`], because the request may be slow on every master, as with a slow webhook or aggregated API.
const IDEMPOTENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the response headers of a request that cannot be retried: kube-apiserver's default request timeout.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for one master's whole response. Longer than a master may wait for a leader.
const DIRECT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Response header with the master's name. Behind a virtual IP, the master changes over time.
pub(super) const MASTER_HEADER: &str = "raftsman-master";

/// Index of the master that served a response. Attached to every response as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServedBy(pub usize);

/// All known masters, addressed by index.
pub struct Masters {
    /// Servers from the kubeconfig.
    configured: Vec<Peer>,
    /// Masters discovered from the cluster. Indexed after `configured`, and never removed.
    discovered: RwLock<Vec<Peer>>,
    /// Template for the clients of discovered masters.
    config: Config,
    proxies: Proxies,
    /// Whether masters are discovered periodically.
    discovery_enabled: bool,
    pub(super) last_health_round: Mutex<Option<super::quorum_check::HealthRound>>,
    pub(super) last_discovery: Mutex<Option<Instant>>,
    current: AtomicUsize,
    /// The `current` master has responded and has not failed since.
    is_current_healthy: AtomicBool,
    /// `--request-timeout`: time until the response headers, across all masters.
    request_timeout: Option<Duration>,
}

type Peer = (Uri, Client);

enum Attempt {
    Response(Response<Body>),
    /// No connection was made.
    NeverSent(AttemptError),
    /// The request was sent, but its outcome is unknown.
    Lost(AttemptError),
}

/// An attempt that got no response, and may have been applied.
pub(super) struct LostAttempt {
    pub(super) master: usize,
    pub(super) reason: AttemptError,
}

impl Masters {
    /// One client per server, all with the same credentials.
    pub fn new(access: &Access) -> anyhow::Result<Self> {
        let configured = access
            .servers
            .iter()
            .map(|server| new_peer(&access.config, &access.proxies, server))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            configured,
            discovered: RwLock::default(),
            config: access.config.clone(),
            proxies: access.proxies.clone(),
            discovery_enabled: access.discovery_enabled,
            last_health_round: Mutex::default(),
            last_discovery: Mutex::default(),
            current: AtomicUsize::new(0),
            is_current_healthy: AtomicBool::new(false),
            request_timeout: access.request_timeout,
        })
    }

    /// URLs of the kubeconfig's servers.
    pub fn servers(&self) -> impl Iterator<Item = &Uri> {
        self.configured.iter().map(|(uri, _)| uri)
    }

    /// Number of masters, including discovered ones.
    pub fn count(&self) -> usize {
        self.configured.len() + self.discovered.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(super) fn request_timeout(&self) -> Option<Duration> {
        self.request_timeout
    }

    pub(super) fn discovery_enabled(&self) -> bool {
        self.discovery_enabled
    }

    /// Adds a master unless it is already known, and returns its index.
    pub fn add(&self, server: Uri) -> Option<usize> {
        let mut discovered = self.discovered.write().unwrap_or_else(PoisonError::into_inner);
        let mut all = self.configured.iter().chain(discovered.iter());
        if let Some(index) = all.position(|(known, _)| known.authority() == server.authority()) {
            return Some(index);
        }

        match new_peer(&self.config, &self.proxies, &server) {
            Ok(peer) => {
                discovered.push(peer);
                Some(self.configured.len() + discovered.len() - 1)
            }
            Err(error) => {
                tracing::debug!(%error, %server, "failed to create a client for a master");
                None
            }
        }
    }

    /// Makes the next request rediscover the masters.
    pub(super) fn expire_discovery(&self) {
        *self.last_discovery.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn peer(&self, index: usize) -> Option<Peer> {
        let discovered = || {
            let discovered = self.discovered.read().unwrap_or_else(PoisonError::into_inner);
            discovered.get(index.checked_sub(self.configured.len())?).cloned()
        };
        self.configured.get(index).cloned().or_else(discovered)
    }

    /// The client for one of the kubeconfig's servers, without failover.
    pub fn client(&self, index: usize) -> Option<&Client> {
        self.configured.get(index).map(|(_, client)| client)
    }

    pub(super) fn uri(&self, index: usize) -> Option<Uri> {
        self.peer(index).map(|(uri, _)| uri)
    }

    pub fn name(&self, index: usize) -> String {
        self.uri(index).map(|uri| uri.to_string().trim_end_matches('/').to_owned()).unwrap_or_default()
    }

    fn uses_proxy(&self) -> bool {
        let mut servers = (0..self.count()).filter_map(|index| self.uri(index));
        servers.any(|server| matches!(self.proxies.for_server(&server), Ok(Some(_))))
    }

    /// Makes the next request try another master first.
    pub fn avoid(&self, index: usize) {
        let count = self.count();
        if count > 1 {
            let next = (index + 1) % count;
            self.is_current_healthy.store(false, Ordering::Relaxed);
            // A concurrent request may have switched already.
            let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Whether the master responds, with any status, and is still the one named `master_name`.
    pub(super) async fn probe(&self, index: usize, master_name: Option<&HeaderValue>) -> bool {
        let Some((_, client)) = self.peer(index) else {
            return false;
        };
        let Ok(request) = Request::get("/livez").body(Body::empty()) else {
            return false;
        };
        let Ok(Ok(response)) = tokio::time::timeout(PROBE_TIMEOUT, client.send(request)).await else {
            return false;
        };
        master_name.is_none_or(|master_name| response.headers().get(MASTER_HEADER).is_none_or(|now| now == master_name))
    }

    /// Gets `path` from one master, without failover. Returns the status code and body.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub async fn get_from(&self, index: usize, path: &str) -> Result<(u16, Vec<u8>), NoResponse> {
        let request = Request::get(path).body(Body::empty()).map_err(|error| NoResponse::Other(error.to_string()))?;
        self.send_to(index, request).await
    }

    /// Sends a request to one master, without failover. Returns the status code and body.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub async fn send_to(&self, index: usize, request: Request<Body>) -> Result<(u16, Vec<u8>), NoResponse> {
        let Some((_, client)) = self.peer(index) else {
            return Err(NoResponse::Other("unknown master".to_owned()));
        };
        let response = async {
            let response = client.send(request).await.map_err(|error| NoResponse::from_error(&error))?;
            let code = response.status().as_u16();
            let body = response.into_body().collect_bytes().await.map_err(|error| NoResponse::from_error(&error))?;
            Ok((code, body.to_vec()))
        };
        tokio::time::timeout(DIRECT_REQUEST_TIMEOUT, response).await.unwrap_or(Err(NoResponse::TimedOut))
    }

    async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let Some(request_timeout) = self.request_timeout else {
            let method = request.method();
            let headers = request.headers();
            let is_read = matches!(*method, Method::GET | Method::HEAD) && is_idempotent(method, headers);
            let masters = Arc::clone(&self);
            return tokio::select! {
                response = self.send_with_failover(request) => response,
                reason = masters.wait_for_outage(!is_read) => Err(reason.into()),
            };
        };

        let operation = format!("{} {}", request.method(), request.uri().path());
        let timed_out = || Err(Box::new(ConnectError::Timeout { what: operation, limit: request_timeout }).into());
        tokio::time::timeout(request_timeout, self.send_with_failover(request)).await.unwrap_or_else(|_| timed_out())
    }

    async fn send_with_failover(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (parts, body) = request.into_parts();
        let body = body.collect_bytes().await?;
        let idempotent = is_idempotent(&parts.method, &parts.headers);

        let mut tried: Vec<String> = Vec::new();
        let mut error_response = None;
        let mut node_attempts = 0;
        let mut first_lost: Option<LostAttempt> = None;
        let mut timeout = if idempotent { IDEMPOTENT_TIMEOUT } else { MAX_TIMEOUT };

        for round in 0..MAX_ROUNDS {
            if round > 0 {
                tokio::time::sleep(RETRY_DELAY * round).await;
            }

            tried.clear();
            let count = self.count();
            let mut first = self.current.load(Ordering::Relaxed);
            // A proxy accepts connections for any master, so a connect probe would show nothing.
            if count > 1 && !self.is_current_healthy.load(Ordering::Relaxed) && !self.uses_proxy() {
                first = self.first_reachable(first).await;
            }

            for step in 0..count {
                let index = (first + step) % count;
                let outcome = self.try_one(index, &parts, &body, timeout).await;
                self.is_current_healthy.store(matches!(outcome, Attempt::Response(_)), Ordering::Relaxed);

                match outcome {
                    Attempt::Response(mut response) => {
                        response.extensions_mut().insert(ServedBy(index));
                        // This master is up but unavailable; try another.
                        if idempotent && should_fail_over(response.status()) && count > 1 {
                            tried.push(format!("{}: {}", self.name(index), response.status()));
                            let (response, blames_node) = inspect_error(response).await;
                            node_attempts += u32::from(blames_node);
                            if node_attempts == MAX_NODE_ATTEMPTS {
                                return Ok(response);
                            }
                            error_response = Some(response);
                            continue;
                        }

                        if self.current.swap(index, Ordering::Relaxed) != index {
                            self.expire_discovery();
                        }
                        self.discover_in_background(index);
                        return match first_lost {
                            Some(lost) => self.resolve_retry(response, lost, &parts, &body).await,
                            None => Ok(response),
                        };
                    }
                    Attempt::NeverSent(reason) => tried.push(format!("{}: {reason}", self.name(index))),
                    Attempt::Lost(reason) if idempotent => {
                        if matches!(reason, AttemptError::TimedOut(_)) {
                            timeout = MAX_TIMEOUT.min(2 * timeout);
                        }
                        tried.push(format!("{}: {reason}", self.name(index)));
                        first_lost.get_or_insert(LostAttempt { master: index, reason });
                    }
                    Attempt::Lost(reason) => {
                        self.avoid(index);
                        return Err(self.outcome_unknown(&parts, LostAttempt { master: index, reason }));
                    }
                }
            }
        }

        let is_read = parts.method == Method::GET || parts.method == Method::HEAD;
        match (first_lost.filter(|_| !is_read), error_response) {
            // The write may have been applied, whatever the other masters returned.
            (Some(lost), _) => Err(self.outcome_unknown(&parts, lost)),
            (None, Some(response)) => Ok(response),
            (None, None) => Err(Box::new(ConnectError::Unreachable { tried })),
        }
    }

    async fn try_one(&self, index: usize, parts: &http::request::Parts, body: &Bytes, timeout: Duration) -> Attempt {
        let Some((_, client)) = self.peer(index) else {
            return Attempt::NeverSent(AttemptError::UnknownMaster);
        };

        let mut request = Request::new(Body::from(body.clone()));
        *request.method_mut() = parts.method.clone();
        *request.uri_mut() = parts.uri.clone();
        *request.headers_mut() = parts.headers.clone();

        match tokio::time::timeout(timeout, client.send(request)).await {
            Ok(Ok(response)) => Attempt::Response(response),
            Ok(Err(error)) if never_sent(&error) => Attempt::NeverSent(AttemptError::Request(Arc::new(error))),
            Ok(Err(error)) => Attempt::Lost(AttemptError::Request(Arc::new(error))),
            Err(_) => Attempt::Lost(AttemptError::TimedOut(timeout)),
        }
    }
}

fn new_peer(config: &Config, proxies: &Proxies, server: &Uri) -> anyhow::Result<Peer> {
    let mut server_config = config.clone();
    server_config.cluster_url = server.clone();
    let client = match proxies.for_server(server)? {
        Some(proxy) => tunnel::client(&server_config, &proxy),
        None => direct_client(&server_config),
    };
    Ok((server.clone(), client.context("invalid kubeconfig credentials")?))
}

/// Whether a retry is safe. An upgrade (exec) is a GET with side effects; a JSON patch may append twice.
fn is_idempotent(method: &Method, headers: &http::HeaderMap) -> bool {
    if headers.contains_key(http::header::UPGRADE) {
        return false;
    }
    match *method {
        Method::GET | Method::HEAD | Method::PUT | Method::DELETE => true,
        Method::PATCH => {
            headers.get(http::header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json-patch+json")
        }
        _ => false,
    }
}

/// Whether another master might be able to serve the request.
fn should_fail_over(status: StatusCode) -> bool {
    matches!(status, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE)
}

/// Buffers an error response, and tells whether it reports an unreachable node rather than a problem of the master.
async fn inspect_error(response: Response<Body>) -> (Response<Body>, bool) {
    let (head, body) = response.into_parts();
    let body =
        tokio::time::timeout(PROBE_TIMEOUT, body.collect_bytes()).await.ok().and_then(Result::ok).unwrap_or_default();
    let status: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    (Response::from_parts(head, Body::from(body)), status["message"].as_str().is_some_and(is_node_unreachable_message))
}

/// Whether the error occurred while connecting.
fn never_sent(error: &kube::Error) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<hyper_util::client::legacy::Error>())
        .any(|cause| cause.is_connect())
}

/// Adapts [`Masters`] to the tower service beneath a [`Client`].
#[derive(Clone)]
pub(super) struct Failover(pub(super) Arc<Masters>);

impl Service<Request<Body>> for Failover {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Arc::clone(&self.0).send(request).boxed()
    }
}

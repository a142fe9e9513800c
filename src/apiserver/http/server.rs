//! The API server's listener: TLS, HTTP/1.1 and HTTP/2, and graceful shutdown.

use super::body::Body;
use super::connected::{ClientGuard, ConnectedClients};
use super::connection_limit::ConnectionLimiter;
use super::handler::{AuthnResult, Handler, instance_id, unix_millis};
use super::operations::{self, Operations};
use super::response;
use super::tls::{ServerTls, ServerTlsError};
use crate::auth::{AuthnError, CertificateError, valid_until};
use crate::backup::BackupSource;
use crate::fairness::{ADJUSTMENT_INTERVAL, FlowController, too_many_requests};
use crate::stream::NodeClients;
use crate::write::Api;
use futures::FutureExt as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use raftsman_pki::RetirementGuard;
use raftsman_util::coalesce::CoalescingIo;
use raftsman_util::connection_slots::{Slot, Slots};
use raftsman_util::task::SpawnBoxed;
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// TCP keepalive: idle time before the first probe, and the interval between probes.
const TCP_KEEPALIVE_DELAY: Duration = Duration::from_secs(60);
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// A connection that sends no complete request within this time after its handshake is closed.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// At shutdown, a new connection gets this long to send its first request. If it were closed earlier, the client would
/// see EOF and could not know that nothing was executed.
const FIRST_REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// HTTP/1 can announce a close only in a response. At shutdown, a connection stays open this long after its last
/// response, because its next request may be in transit.
const NEXT_REQUEST_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Maximum requests in flight per connection. Clients without a certificate get the same limit, so that their watches
/// can share one connection. Each request holds memory until its response is consumed.
const MAX_CONCURRENT_STREAMS: u32 = 1000;
/// Maximum size of HTTP/2 request headers, in bytes: several times the longest token plus what proxies add.
const MAX_HEADER_LIST_SIZE: u32 = 64 * 1024;
/// Maximum response bytes that an HTTP/2 connection encrypts and writes in one poll. Other tasks on its thread wait
/// meanwhile.
const MAX_SEND_BUFFER_SIZE: usize = 128 * 1024;
/// How long in-flight responses may take to finish after shutdown begins.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A certificate or key cannot be used.
    #[error("TLS: {0}")]
    Tls(#[source] ServerTlsError),
    /// The listener failed.
    #[error("listener: {0}")]
    Listener(#[from] std::io::Error),
}

/// The HTTPS server of the Kubernetes API.
pub struct Server {
    front: Arc<Handler>,
    tls: ServerTls,
    slots: Arc<Slots>,
    anonymous_limiter: Arc<ConnectionLimiter>,
    drain_tracker: TaskTracker,
    connected: ConnectedClients,
}

impl Server {
    /// Creates a server. `address` is the `host:port` at which clients reach it. Backups are served only if `backup` is
    /// set.
    ///
    /// # Errors
    ///
    /// [`ServerError::Tls`].
    pub fn new(
        api: Arc<Api>,
        tls: &ServerTls,
        nodes: Arc<NodeClients>,
        operations: Arc<dyn Operations>,
        address: impl Into<String>,
        backup: Option<BackupSource>,
    ) -> Result<Self, ServerError> {
        tls.current().map_err(ServerError::Tls)?;

        let address = address.into();
        let slots = Slots::new(api.config().max_connections);
        let anonymous_limiter = ConnectionLimiter::new(api.config().max_connections.div_ceil(2));
        let fairness = FlowController::new(api.config().max_in_flight);
        let metrics = api.metrics().for_listener();

        let front = Handler {
            api,
            nodes,
            operations,
            metrics,
            fairness,
            feeds: Arc::default(),
            aggregator: crate::aggregate::Aggregator::default(),
            openapi: super::openapi::OpenApi::default(),
            shutdown: CancellationToken::new(),
            instance_id: instance_id(&address),
            started: unix_millis(),
            address,
            backup,
        };

        Ok(Self {
            front: Arc::new(front),
            tls: tls.clone(),
            slots,
            anonymous_limiter,
            drain_tracker: TaskTracker::new(),
            connected: ConnectedClients::default(),
        })
    }

    /// Registers this server's clients in `connected` while they are connected.
    #[must_use]
    pub fn with_client_registry(self, connected: ConnectedClients) -> Self {
        Self { connected, ..self }
    }

    /// Returns a tracker that empties after `shutdown`, once the service can move to another master without losing a
    /// response. The connection that requested the move is not waited for.
    pub fn drain_tracker(&self) -> TaskTracker {
        self.drain_tracker.clone()
    }

    /// Serves until `shutdown` is cancelled. Then `/readyz` fails, watches end, clients are told to reconnect, and
    /// in-flight responses complete. All connections close when this returns.
    ///
    /// # Errors
    ///
    /// [`ServerError::Listener`].
    pub async fn run(self, listener: TcpListener, shutdown: CancellationToken) -> Result<(), ServerError> {
        let mut connections = JoinSet::new();
        let mut adjust_interval = tokio::time::interval(ADJUSTMENT_INTERVAL);
        adjust_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.spawn_connection(stream, peer, &mut connections),
                    Err(error) => {
                        // Out of file descriptors, or the peer has already closed. The next accept may succeed.
                        tracing::warn!(%error, "failed to accept a connection");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                },
                Some(_) = connections.join_next() => {}
                _ = adjust_interval.tick() => self.front.fairness.adjust(),
                () = shutdown.cancelled() => break,
            }
        }

        // The kernel has already accepted these connections; closing the listener would reset them.
        while let Some(Ok((stream, peer))) = listener.accept().now_or_never() {
            self.spawn_connection(stream, peer, &mut connections);
        }
        drop(listener);

        self.drain_tracker.close();
        self.front.shutdown.cancel();
        let drained = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, drained).await.is_err() {
            tracing::info!("some clients did not finish their requests in time");
        }

        Ok(())
    }

    fn spawn_connection(&self, stream: TcpStream, peer: SocketAddr, connections: &mut JoinSet<()>) {
        // Checked before the TLS handshake, which is the expensive part.
        let Some(slot) = self.slots.acquire(peer.ip()) else {
            tracing::debug!(%peer, "connection limit reached; connection rejected");
            return;
        };

        let evicted = slot.evicted();
        let connection = Connection {
            front: self.front.clone(),
            tls: self.tls.clone(),
            anonymous_limiter: self.anonymous_limiter.clone(),
            slot,
            _connected: self.connected.register(peer),
        };

        let serving = connection.serve(stream, peer, self.drain_tracker.token());
        connections.spawn_boxed(async move {
            if evicted.run_until_cancelled(serving).await.is_none() {
                tracing::debug!(%peer, "connection limit reached; closed a connection without a client certificate");
            }
        });
    }
}

fn too_many_connections(address: IpAddr) -> Status {
    let message = format!(
        "too many connections without a client certificate from {address}: close some, reuse them across requests, or present a certificate"
    );
    Status { message, ..too_many_requests(1) }
}

struct Connection {
    front: Arc<Handler>,
    tls: ServerTls,
    anonymous_limiter: Arc<ConnectionLimiter>,
    slot: Slot,
    _connected: ClientGuard,
}

impl Connection {
    async fn serve(self, stream: TcpStream, peer: SocketAddr, drain_token: TaskTrackerToken) {
        let _ = stream.set_nodelay(true);
        let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE_DELAY).with_interval(TCP_KEEPALIVE_INTERVAL);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);

        let (config, clients) = match self.tls.current() {
            Ok(current) => current,
            Err(error) => {
                return tracing::error!(error = error.to_string(), "this master's TLS credentials are unusable");
            }
        };
        let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::debug!(%peer, %error, "TLS handshake failed");
                return;
            }
            Err(_) => return,
        };

        let authn: AuthnResult = match stream.get_ref().1.peer_certificates() {
            Some(chain) => clients.verify(chain).map_err(AuthnError::rejected),
            None => Err(AuthnError::NoCredentials),
        };
        let expiry = stream.get_ref().1.peer_certificates().filter(|_| authn.is_ok()).and_then(valid_until);
        if let (Ok(user), Some([leaf, ..]), Some(expiry)) = (&authn, stream.get_ref().1.peer_certificates(), expiry) {
            self.tls.record_client(user, leaf, expiry);
        }

        if authn.is_ok() {
            self.slot.protect();
        }

        let anonymous_permit = if authn.is_err() { self.anonymous_limiter.admit(peer.ip()) } else { None };
        let over_limit = authn.is_err() && anonymous_permit.is_none();

        let is_http2 = matches!(stream.get_ref().1.alpn_protocol(), Some(b"h2"));
        let stream = match authn {
            Ok(_) => RetirementGuard::new(stream, &self.tls.credentials),
            Err(_) => RetirementGuard::unguarded(stream),
        };

        let front = self.front.clone();
        let first_request = CancellationToken::new();
        let on_request = first_request.clone();
        let expired = CancellationToken::new();
        let on_expiry = expired.clone();
        let drain_token = Mutex::new(Some(drain_token));
        let last_http1_response: Arc<Mutex<Option<Instant>>> = Arc::default();
        let last_response = last_http1_response.clone();

        let service = service_fn(move |mut request: Request<Incoming>| {
            on_request.cancel();
            if front.api.config().audit.is_some() {
                request.extensions_mut().insert(peer);
            }
            if operations::moves_service(&front, &request) {
                drain_token.lock().take();
            }

            let remaining = expiry.map(|expiry| expiry.saturating_sub(jiff::Timestamp::now().as_second()));
            if let Some(seconds) = remaining {
                front.metrics.record_client_certificate(seconds);
            }
            let authn = if remaining.is_some_and(|seconds| seconds < 0) {
                on_expiry.cancel();
                Err(AuthnError::rejected(CertificateError::Expired))
            } else {
                authn.clone()
            };

            let front = front.clone();
            let last_response = (request.version() < Version::HTTP_2).then(|| last_response.clone());
            async move {
                if over_limit {
                    return Ok::<Response<Body>, Infallible>(response::error_response(&too_many_connections(
                        peer.ip(),
                    )));
                }

                let mut response = front.handle(request, authn).await;
                if let Some(last_response) = last_response {
                    *last_response.lock() = Some(Instant::now());
                    if front.shutdown.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                    }
                }
                Ok(response)
            }
        });

        // An HTTP/1 connection may be upgraded and passed to code that does not read while it writes, so only HTTP/2
        // writes are coalesced.
        let stream = if is_http2 { Either::Left(CoalescingIo::new(stream)) } else { Either::Right(stream) };
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(Duration::from_secs(30));
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
            .max_header_list_size(MAX_HEADER_LIST_SIZE)
            .max_send_buf_size(MAX_SEND_BUFFER_SIZE)
            .keep_alive_interval(Duration::from_secs(30))
            .keep_alive_timeout(Duration::from_secs(20));

        let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
        let mut shutdown = pin!(async {
            self.front.shutdown.cancelled().await;
            let _ = tokio::time::timeout(FIRST_REQUEST_GRACE_PERIOD, first_request.cancelled()).await;
            let last = *last_http1_response.lock();
            if let Some(last) = last {
                tokio::time::sleep_until(last + NEXT_REQUEST_GRACE_PERIOD).await;
            }
        });

        let mut draining = false;
        // The protocols' own timers start with the first bytes, which may never arrive.
        let mut idle_timeout = pin!(async {
            if tokio::time::timeout(FIRST_REQUEST_TIMEOUT, first_request.cancelled()).await.is_ok() {
                std::future::pending::<()>().await;
            }
        });

        loop {
            tokio::select! {
                result = connection.as_mut() => {
                    if let Err(error) = result {
                        tracing::debug!(%peer, %error, "connection ended");
                    }
                    break;
                }
                () = shutdown.as_mut(), if !draining => {
                    draining = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = first_request.cancelled(), if over_limit && !draining => {
                    draining = true;
                    connection.as_mut().graceful_shutdown();
                }
                // The client can present a renewed certificate only on a new connection.
                () = expired.cancelled(), if !draining => {
                    draining = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = idle_timeout.as_mut() => {
                    tracing::debug!(%peer, "closing a connection that sent no request");
                    break;
                }
            }
        }
    }
}

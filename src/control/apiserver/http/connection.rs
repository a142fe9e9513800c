//! One client connection: TLS, the client certificate, HTTP/1.1 or HTTP/2, and the reasons to close it.

use super::connected::ClientGuard;
use super::connection_limit::ConnectionLimiter;
use super::handler::{AuthnResult, Handler};
use super::operations;
use super::request_memory::{self, ConnectionMemory};
use super::response::{self, HttpResponse};
use super::revocation::{RevocableIo, UpgradeHandle};
use super::tls::ServerTls;
use crate::auth::{AuthnError, CertificateError, ClientCertificates, valid_until};
use crate::fairness::too_many_requests;
use http::header::CONNECTION;
use http::{HeaderValue, Request, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use raftsman_pki::RetirementGuard;
use raftsman_util::coalesce::CoalescingIo;
use raftsman_util::connection_slots::Slot;
use raftsman_util::relay::{ResetHandle, Resettable};
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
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
/// Maximum size of a request's headers, in both protocols.
pub(crate) const MAX_HEADER_BYTES: usize = 512 << 10;
/// Maximum number of a request's header fields, in both protocols. hyper allocates this many entries to parse an HTTP/1
/// head, and its default of 100 is too low to impersonate many groups.
pub(crate) const MAX_HEADER_FIELDS: usize = 2000;
/// Maximum response bytes that an HTTP/2 connection encrypts and writes in one poll. Other tasks on its thread wait
/// meanwhile.
const MAX_SEND_BUFFER_SIZE: usize = 128 * 1024;

pub(super) struct Connection {
    pub handler: Arc<Handler>,
    pub tls: ServerTls,
    pub anonymous_limiter: Arc<ConnectionLimiter>,
    pub slot: Slot,
    pub _connected: ClientGuard,
}

/// What the client certificate says about the client.
struct Client {
    authn: AuthnResult,
    /// The last second (Unix time) in which an accepted certificate is valid.
    expiry: Option<i64>,
}

/// What the requests of a connection tell the task that decides when to close it.
#[derive(Default)]
struct Activity {
    first_request: CancellationToken,
    certificate_expired: CancellationToken,
    last_http1_response: Mutex<Option<Instant>>,
}

/// Passes the requests of one connection to the handler.
struct RequestService {
    handler: Arc<Handler>,
    peer: SocketAddr,
    client: Client,
    /// The peer has too many connections without a certificate, so every request is rejected.
    over_limit: bool,
    activity: Arc<Activity>,
    memory: ConnectionMemory,
    /// For a request that turns the connection into a tunnel.
    reset: ResetHandle,
    upgrade: UpgradeHandle,
    /// Delays a move of the service until this connection has closed, unless it requests that move.
    drain_token: Mutex<Option<TaskTrackerToken>>,
}

impl Connection {
    pub(super) async fn serve(self, stream: TcpStream, peer: SocketAddr, drain_token: TaskTrackerToken) {
        let reset = ResetHandle::default();
        let Some((stream, client)) = self.handshake(Resettable::new(stream, reset.clone()), peer).await else { return };

        let has_certificate = client.authn.is_ok();
        if has_certificate {
            self.slot.protect();
        }

        let anonymous_permit = if has_certificate { None } else { self.anonymous_limiter.admit(peer.ip()) };
        let over_limit = !has_certificate && anonymous_permit.is_none();

        let is_http2 = matches!(stream.get_ref().1.alpn_protocol(), Some(b"h2"));
        let stream = if has_certificate {
            RetirementGuard::new(stream, &self.tls.credentials)
        } else {
            RetirementGuard::unguarded(stream)
        };

        let upgrade = UpgradeHandle::default();
        // An HTTP/1 connection may be upgraded and passed to code that does not read while it writes, so only HTTP/2
        // writes are coalesced.
        let stream = if is_http2 {
            Either::Left(CoalescingIo::new(stream))
        } else {
            Either::Right(RevocableIo::new(stream, upgrade.clone()))
        };

        let activity = Arc::<Activity>::default();
        let requests = RequestService {
            handler: self.handler.clone(),
            peer,
            client,
            over_limit,
            activity: activity.clone(),
            memory: ConnectionMemory::default(),
            reset,
            upgrade,
            drain_token: Mutex::new(Some(drain_token)),
        };

        let builder = http_builder();
        let service = service_fn(move |request| requests.handle(request));
        let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));

        let mut shutdown = pin!(activity.wait_for_shutdown(&self.handler.shutdown));
        let mut idle_timeout = pin!(activity.wait_for_idle_timeout());
        let mut draining = false;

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
                () = activity.first_request.cancelled(), if over_limit && !draining => {
                    draining = true;
                    connection.as_mut().graceful_shutdown();
                }
                // The client can present a renewed certificate only on a new connection.
                () = activity.certificate_expired.cancelled(), if !draining => {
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

    /// Sets up TCP and TLS. `None` if the handshake fails or times out.
    async fn handshake(&self, stream: Resettable, peer: SocketAddr) -> Option<(TlsStream<Resettable>, Client)> {
        let _ = stream.get_ref().set_nodelay(true);
        let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE_DELAY).with_interval(TCP_KEEPALIVE_INTERVAL);
        let _ = SockRef::from(stream.get_ref()).set_tcp_keepalive(&keepalive);

        let (config, verifier) = self
            .tls
            .current()
            .inspect_err(|error| {
                tracing::error!(error = error.to_string(), "this master's TLS credentials are unusable")
            })
            .ok()?;

        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await.ok()?;
        let stream = accepted.inspect_err(|error| tracing::debug!(%peer, %error, "TLS handshake failed")).ok()?;
        let client = self.identify(&verifier, stream.get_ref().1.peer_certificates());

        Some((stream, client))
    }

    /// Verifies the client's certificate chain, and records an accepted one.
    fn identify(&self, verifier: &ClientCertificates, chain: Option<&[CertificateDer<'_>]>) -> Client {
        let Some(chain) = chain else {
            return Client { authn: Err(AuthnError::NoCredentials), expiry: None };
        };
        let user = match verifier.verify(chain) {
            Ok(user) => user,
            Err(error) => return Client { authn: Err(AuthnError::rejected(error)), expiry: None },
        };

        let expiry = valid_until(chain);
        if let (Some(leaf), Some(expiry)) = (chain.first(), expiry) {
            self.tls.record_client(&user, leaf, expiry);
        }

        Client { authn: Ok(user), expiry }
    }
}

fn http_builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_secs(30))
        .max_buf_size(MAX_HEADER_BYTES)
        .max_headers(MAX_HEADER_FIELDS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .initial_stream_window_size(request_memory::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(request_memory::CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(MAX_SEND_BUFFER_SIZE)
        .keep_alive_interval(Duration::from_secs(30))
        .keep_alive_timeout(Duration::from_secs(20));

    builder
}

impl Activity {
    /// Waits until the server shuts down, and then for a request that may be in transit.
    async fn wait_for_shutdown(&self, shutdown: &CancellationToken) {
        shutdown.cancelled().await;
        let _ = tokio::time::timeout(FIRST_REQUEST_GRACE_PERIOD, self.first_request.cancelled()).await;

        let last_response = *self.last_http1_response.lock();
        if let Some(last_response) = last_response {
            tokio::time::sleep_until(last_response + NEXT_REQUEST_GRACE_PERIOD).await;
        }
    }

    /// Returns only if the first request is overdue. HTTP/2 has no such timer of its own.
    async fn wait_for_idle_timeout(&self) {
        if tokio::time::timeout(FIRST_REQUEST_TIMEOUT, self.first_request.cancelled()).await.is_ok() {
            std::future::pending::<()>().await;
        }
    }
}

impl RequestService {
    fn handle(&self, mut request: Request<Incoming>) -> impl Future<Output = Result<HttpResponse, Infallible>> + use<> {
        self.activity.first_request.cancel();
        if self.handler.api.config().audit.is_some() {
            request.extensions_mut().insert(self.peer);
        }
        if operations::moves_service(&self.handler, &request) {
            self.drain_token.lock().take();
        }

        if request.extensions().get::<OnUpgrade>().is_some() {
            request.extensions_mut().insert(self.reset.clone());
            request.extensions_mut().insert(self.upgrade.clone());
        }

        let memory = check_header_fields(&request).and_then(|()| self.memory.reserve(&request));
        let authn = self.check_certificate();
        let handler = self.handler.clone();
        let rejected_peer = self.over_limit.then_some(self.peer.ip());
        let http1_activity = (request.version() < Version::HTTP_2).then(|| self.activity.clone());

        async move {
            if let Some(address) = rejected_peer {
                return Ok(response::error_response(&too_many_connections(address)));
            }

            let _memory = match memory {
                Ok(memory) => memory,
                Err(status) => return Ok(response::error_response(&status)),
            };

            let mut response = handler.handle(request, authn).await;

            if let Some(activity) = http1_activity {
                *activity.last_http1_response.lock() = Some(Instant::now());
                if handler.shutdown.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
            }

            Ok(response)
        }
    }

    /// The result of verifying the connection's certificate, unless that has expired since.
    fn check_certificate(&self) -> AuthnResult {
        let Some(expiry) = self.client.expiry else { return self.client.authn.clone() };

        let remaining = expiry.saturating_sub(jiff::Timestamp::now().as_second());
        self.handler.metrics.record_client_certificate(remaining);
        if remaining < 0 {
            self.activity.certificate_expired.cancel();
            return Err(AuthnError::rejected(CertificateError::Expired));
        }

        self.client.authn.clone()
    }
}

/// hyper counts the fields only in HTTP/1.
fn check_header_fields(request: &Request<Incoming>) -> Result<(), Status> {
    if request.headers().len() <= MAX_HEADER_FIELDS {
        return Ok(());
    }

    let message = format!("the request has more than {MAX_HEADER_FIELDS} header fields; send fewer");
    Err(Status::new(431, "RequestEntityTooLarge", message))
}

fn too_many_connections(address: IpAddr) -> Status {
    let message = format!(
        "too many connections without a client certificate from {address}: close some, reuse them across requests, or present a certificate"
    );
    Status { message, ..too_many_requests(1) }
}

//! The listener: TLS, HTTP/1.1 and HTTP/2, and an end without broken answers.

use super::answer;
use super::body::Body;
use super::connected::{Clients, Connected};
use super::front::{Front, Who, itself};
use super::guests::Guests;
use super::metrics::Metrics;
use super::operations::{self, Operations};
use super::slots::{Slot, Slots};
use super::tls::{TlsPems, configure};
use crate::auth::{ClientCertificates, Unknown, valid_until};
use crate::backup::BackupSource;
use crate::fairness::{ADJUSTING, Fairness, too_many};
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
use raftsman_api::status::Status;
use raftsman_store::Gathering;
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

/// A client that does not finish its handshake is let go after this.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// A client that sends nothing for so long is asked by the kernel whether it is still there, and again, before its
/// connection is given up.
const SILENCE: Duration = Duration::from_secs(60);
const SILENCE_AGAIN: Duration = Duration::from_secs(15);
/// A client that has not sent a whole request after its handshake is let go after this.
const FIRST_REQUEST: Duration = Duration::from_secs(30);
/// When the end is asked for, a client that has just connected gets so long for its first request: told to go before, it would
/// meet an end of file, and could not know that nothing was done.
const BEGINNING: Duration = Duration::from_secs(3);
/// HTTP/1 can tell a client to go in an answer only. For so long after its last answer its next request may be on its way, and is
/// waited for in the same manner.
const NEXT_REQUEST: Duration = Duration::from_secs(1);
/// Requests that one connection may have under way, whoever holds it: a client need not show a certificate for its watches to share
/// one connection. Each costs memory until its answer was taken.
const STREAMS: u32 = 1000;
/// Bytes of a request's headers over HTTP/2: several times the longest token with all that proxies add.
const HEADERS: u32 = 64 * 1024;
/// Bytes of an answer that a connection encrypts and writes in one turn of its task, over HTTP/2: all others of its thread wait so
/// long.
const SENT_AT_ONCE: usize = 128 * 1024;
/// After the end was asked for, answers under way get so long.
const GRACE: Duration = Duration::from_secs(5);

/// The server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A certificate or key cannot be used.
    #[error("TLS: {0}")]
    Tls(String),
    /// The listener failed.
    #[error("listener: {0}")]
    Listener(#[from] std::io::Error),
}

/// What a server is made of.
pub struct Server {
    /// Serves the front.
    front: Arc<Front>,
    acceptor: TlsAcceptor,
    clients: Arc<ClientCertificates>,
    slots: Arc<Slots>,
    guests: Arc<Guests>,
    awaited: TaskTracker,
    connected: Clients,
}

impl Server {
    /// A server over a write path. `address` is the `host:port` that clients reach it by; with a `backup`
    /// source it gives out backups.
    ///
    /// # Errors
    /// [`ServerError::Tls`].
    pub fn new(
        api: Arc<Api>,
        tls: &TlsPems,
        nodes: Arc<NodeClients>,
        operations: Arc<dyn Operations>,
        address: impl Into<String>,
        backup: Option<BackupSource>,
    ) -> Result<Self, ServerError> {
        let (config, clients) = configure(tls).map_err(ServerError::Tls)?;
        let address = address.into();
        let slots = Slots::new(api.config().connections);
        let guests = Guests::new(api.config().connections.div_ceil(2));
        let fairness = Fairness::new(api.config().in_flight);
        let front = Front {
            api,
            nodes,
            operations,
            metrics: Metrics::default(),
            fairness,
            feeds: Arc::default(),
            aggregated: crate::aggregate::Aggregated::default(),
            openapi: super::openapi::OpenApi::default(),
            shutdown: CancellationToken::new(),
            itself: itself(&address),
            address,
            backup,
        };
        Ok(Self {
            front: Arc::new(front),
            acceptor: TlsAcceptor::from(config),
            clients,
            slots,
            guests,
            awaited: TaskTracker::new(),
            connected: Clients::default(),
        })
    }

    /// Its clients are among these while they are connected.
    #[must_use]
    pub fn listing_in(self, connected: Clients) -> Self {
        Self { connected, ..self }
    }

    /// After `shutdown`, empty once the service can move to another master and nobody's answer is lost: whoever asked for the
    /// move itself is not waited for.
    pub fn awaited(&self) -> TaskTracker {
        self.awaited.clone()
    }

    /// Serves until `shutdown` is cancelled: then `/readyz` fails, watches end, clients are told to go elsewhere, and
    /// answers under way are finished. All connections end with it.
    ///
    /// # Errors
    /// [`ServerError::Listener`].
    pub async fn run(self, listener: TcpListener, shutdown: CancellationToken) -> Result<(), ServerError> {
        let mut connections = JoinSet::new();
        let mut adjusting = tokio::time::interval(ADJUSTING);
        adjusting.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.connected(stream, peer, &mut connections),
                    Err(error) => {
                        // Out of descriptors, or the peer is gone already: the next one may do.
                        tracing::warn!(%error, "a connection could not be accepted");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                },
                Some(_) = connections.join_next() => {}
                _ = adjusting.tick() => self.front.fairness.adjust(),
                () = shutdown.cancelled() => break,
            }
        }
        // The kernel has accepted these already: with the listener they would be reset.
        while let Some(Ok((stream, peer))) = listener.accept().now_or_never() {
            self.connected(stream, peer, &mut connections);
        }
        drop(listener);
        self.awaited.close();
        self.front.shutdown.cancel();
        let ended = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(GRACE, ended).await.is_err() {
            tracing::info!("some clients did not finish their requests in time");
        }
        Ok(())
    }

    fn connected(&self, stream: TcpStream, peer: SocketAddr, connections: &mut JoinSet<()>) {
        // Before the handshake, which is what costs.
        let Some(slot) = self.slots.acquire(peer.ip()) else {
            tracing::debug!(%peer, "refused: there are as many connections as may be");
            return;
        };
        let evicted = slot.evicted();
        let connection = Connection {
            front: self.front.clone(),
            acceptor: self.acceptor.clone(),
            clients: self.clients.clone(),
            guests: self.guests.clone(),
            slot,
            _connected: self.connected.connected(peer),
        };
        let serving = connection.serve(stream, peer, self.awaited.token());
        connections.spawn(async move {
            if evicted.run_until_cancelled(serving).await.is_none() {
                tracing::debug!(%peer, "connection limit reached; closed a connection without a client certificate");
            }
        });
    }
}

fn too_many_connections(address: IpAddr) -> Status {
    let message = format!(
        "too many connections without a client certificate come from {address}: close some, let requests share them, or show a certificate"
    );
    Status { message, ..too_many(1) }
}

struct Connection {
    front: Arc<Front>,
    acceptor: TlsAcceptor,
    clients: Arc<ClientCertificates>,
    guests: Arc<Guests>,
    slot: Slot,
    _connected: Connected,
}

impl Connection {
    async fn serve(self, stream: TcpStream, peer: SocketAddr, awaited: TaskTrackerToken) {
        let _ = stream.set_nodelay(true);
        let alive = TcpKeepalive::new().with_time(SILENCE).with_interval(SILENCE_AGAIN);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&alive);
        let stream = match tokio::time::timeout(HANDSHAKE, self.acceptor.accept(stream)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::debug!(%peer, %error, "TLS handshake failed");
                return;
            }
            Err(_) => return,
        };
        let who: Who = match stream.get_ref().1.peer_certificates() {
            Some(chain) => self.clients.verify(chain).map_err(Unknown::Refused),
            None => Err(Unknown::Nameless),
        };
        let expiry = stream.get_ref().1.peer_certificates().filter(|_| who.is_ok()).and_then(valid_until);
        if who.is_ok() {
            self.slot.protect();
        }
        let guest = if who.is_err() { self.guests.admit(peer.ip()) } else { None };
        let crowded = who.is_err() && guest.is_none();
        let front = self.front.clone();
        let asked = CancellationToken::new();
        let first = asked.clone();
        let expired = CancellationToken::new();
        let on_expiry = expired.clone();
        let awaited = Mutex::new(Some(awaited));
        let answered_by_http1: Arc<Mutex<Option<Instant>>> = Arc::default();
        let answered = answered_by_http1.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            first.cancel();
            if front.api.config().audit.is_some() {
                request.extensions_mut().insert(peer);
            }
            if operations::moves_service(&front, &request) {
                awaited.lock().take();
            }
            let who = if expiry.is_some_and(|expiry| jiff::Timestamp::now().as_second() > expiry) {
                on_expiry.cancel();
                Err(Unknown::Refused("the client certificate has expired".to_owned()))
            } else {
                who.clone()
            };
            let front = front.clone();
            let answered = (request.version() < Version::HTTP_2).then(|| answered.clone());
            async move {
                if crowded {
                    return Ok::<Response<Body>, Infallible>(answer::refusal(&too_many_connections(peer.ip())));
                }
                let mut answer = front.handle(request, who).await;
                if let Some(answered) = answered {
                    *answered.lock() = Some(Instant::now());
                    if front.shutdown.is_cancelled() && answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                        answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                    }
                }
                Ok(answer)
            }
        });
        // Under HTTP/1 a connection may be handed on, to who does not read as it writes.
        let stream = match stream.get_ref().1.alpn_protocol() {
            Some(b"h2") => Either::Left(Gathering::new(stream)),
            _ => Either::Right(stream),
        };
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(Duration::from_secs(30));
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS)
            .max_header_list_size(HEADERS)
            .max_send_buf_size(SENT_AT_ONCE)
            .keep_alive_interval(Duration::from_secs(30))
            .keep_alive_timeout(Duration::from_secs(20));
        let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
        let mut ending = pin!(async {
            self.front.shutdown.cancelled().await;
            let _ = tokio::time::timeout(BEGINNING, asked.cancelled()).await;
            let last = *answered_by_http1.lock();
            if let Some(last) = last {
                tokio::time::sleep_until(last + NEXT_REQUEST).await;
            }
        });
        let mut told = false;
        // The protocols' own timers begin with the first bytes, which may never come.
        let mut silent = pin!(async {
            if tokio::time::timeout(FIRST_REQUEST, asked.cancelled()).await.is_ok() {
                std::future::pending::<()>().await;
            }
        });
        loop {
            tokio::select! {
                ended = connection.as_mut() => {
                    if let Err(error) = ended {
                        tracing::debug!(%peer, %error, "connection ended");
                    }
                    break;
                }
                () = ending.as_mut(), if !told => {
                    told = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = asked.cancelled(), if crowded && !told => {
                    told = true;
                    connection.as_mut().graceful_shutdown();
                }
                // The client can show a renewed certificate only on a new connection.
                () = expired.cancelled(), if !told => {
                    told = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = silent.as_mut() => {
                    tracing::debug!(%peer, "let go: it asked nothing");
                    break;
                }
            }
        }
    }
}

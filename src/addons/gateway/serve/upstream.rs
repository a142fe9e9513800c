//! Upstream endpoints: load balancing, affinity, failure backoff and connection pooling.

use crate::plan::table::{Backend, Protocol};
use crate::serve::backend_tls::TlsClient;
use crate::serve::idle_backends::{IdleBackends, Reuse};
use crate::serve::sender::{Channel, HttpVersion, Sender};
use crate::serve::slots::{Share, Slot};
use crate::serve::socket::{UnreadData, UpstreamSocket};
use crate::serve::stream::Duplex;
use crate::serve::{http1, http2};
use parking_lot::{Mutex, RwLock};
use raftsman_util::relay::ResetHandle;
use raftsman_util::splitmix::mix;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

/// Limits a connection attempt, even if no request is waiting for it any more.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A failed endpoint is avoided for this long, doubling with each consecutive failure.
const INITIAL_BACKOFF_DELAY: Duration = Duration::from_secs(1);
const MAX_BACKOFF_DELAY: Duration = Duration::from_secs(30);

/// If a Service lost its last endpoint within this period, a replacement is expected, and requests wait up to
/// [`ENDPOINT_WAIT_TIMEOUT`] for it.
const RECENTLY_EMPTIED_PERIOD: Duration = Duration::from_secs(30);
const ENDPOINT_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Overrides round-robin order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// The endpoint with this [`endpoint_id`].
    Endpoint(u64),
    /// Rendezvous hashing: a key moves only when its endpoint leaves, or to a new endpoint.
    Hash(u64),
}

/// A hash that is the same in every replica and version.
pub fn stable_hash(text: &str) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

pub fn endpoint_id(address: SocketAddr) -> u64 {
    stable_hash(&address.to_string())
}

/// One port of one pod.
#[derive(Debug)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub tls: Option<Arc<TlsClient>>,
    id: u64,
    protocol: Protocol,
    /// Idle connections, per worker.
    idle: Vec<IdleConnections>,
    idle_share: Option<Arc<Share>>,
    failures: AtomicU32,
    /// In [`Clock`] milliseconds.
    backoff_until: AtomicU64,
}

#[derive(Debug, Default)]
struct IdleConnections {
    http1: IdleBackends,
    http2: http2::SharedConnections,
}

/// Monotonic clock, in milliseconds since the process started.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Default for Clock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock {
    pub fn now(self) -> u64 {
        self.at(Instant::now())
    }

    pub fn at(self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.0).as_millis()).unwrap_or(u64::MAX)
    }
}

/// A connection checked out of an endpoint's pool.
#[derive(Debug)]
pub struct PooledConnection {
    pub sender: Sender,
    /// Whether the connection has carried earlier requests.
    pub reused: bool,
    endpoint: Arc<Endpoint>,
    worker: usize,
}

impl PooledConnection {
    /// Returns the connection to the pool. Call this when the response is complete.
    pub fn release(self) {
        if let Channel::Http1(connection) = self.sender.channel
            && let Some(idle) = self.endpoint.idle.get(self.worker)
            && let Some(slot) = self.endpoint.admit_idle()
            && let Some((connection, slot)) = connection.recycle(slot)
        {
            idle.http1.put(connection, slot);
        }
    }
}

impl Endpoint {
    fn new(address: SocketAddr, pool: &Pool) -> Self {
        let idle = std::iter::repeat_with(IdleConnections::default).take(pool.workers).collect();
        Self {
            address,
            tls: pool.tls.clone(),
            id: endpoint_id(address),
            protocol: pool.backend.protocol,
            idle,
            idle_share: pool.idle_share.clone(),
            failures: AtomicU32::new(0),
            backoff_until: AtomicU64::new(0),
        }
    }

    /// Returns an idle connection, or opens one within `connect_timeout`.
    pub async fn connect(
        self: &Arc<Self>,
        worker: usize,
        version: HttpVersion,
        reuse: Reuse,
        connect_timeout: Duration,
    ) -> io::Result<PooledConnection> {
        let version = if self.protocol == Protocol::H2c { HttpVersion::Http2 } else { version };

        let reusable = self.idle.get(worker).and_then(|idle| match version {
            HttpVersion::Http1 => idle.http1.take(reuse).map(Channel::Http1),
            HttpVersion::Http2 => idle.http2.open_stream().map(Channel::Http2),
        });
        if let Some(sender) = reusable.map(Sender::new) {
            return Ok(PooledConnection { sender, reused: true, endpoint: Arc::clone(self), worker });
        }

        let (done, dialed) = oneshot::channel();
        let endpoint = Arc::clone(self);
        tokio::spawn(async move {
            // If the request has moved on to another pod, pool the connection for the next one, so that a busy pod need
            // not start the handshake over.
            if let Err(Ok(connection)) = done.send(endpoint.dial(worker, version).await) {
                connection.release();
            }
        });

        match Box::pin(tokio::time::timeout(connect_timeout, dialed)).await {
            Ok(Ok(dialed)) => dialed,
            _ => Err(io::Error::new(io::ErrorKind::TimedOut, "connect timed out")),
        }
    }

    /// `None` if no further connection may be kept. Only a tenant's connection needs a slot.
    fn admit_idle(&self) -> Option<Option<Slot>> {
        match &self.idle_share {
            Some(share) => share.acquire().map(Some),
            None => Some(None),
        }
    }

    async fn dial(self: &Arc<Self>, worker: usize, version: HttpVersion) -> io::Result<PooledConnection> {
        let unread = match version {
            HttpVersion::Http1 => UnreadData::sequential(),
            HttpVersion::Http2 => UnreadData::multiplexed(),
        };

        let reset = ResetHandle::default();
        let stream = open(self.address, unread.clone(), reset.clone()).await?;
        let Some(tls) = &self.tls else {
            return self.handshake(Box::new(stream), unread, reset, worker, version).await;
        };

        let alpn = match version {
            HttpVersion::Http1 => "http/1.1",
            HttpVersion::Http2 => "h2",
        };
        let (connector, name) = tls.prepare(self.address, Some(alpn))?;

        let connect = Box::pin(tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(name, stream)));
        let stream = connect.await?.inspect_err(|error| {
            // Only the first of a series of failures, because every request would repeat it.
            if self.failures.load(Ordering::Relaxed) == 0 {
                tracing::warn!(pod = %self.address, %error, "TLS handshake with a backend failed");
            }
        })?;

        Box::pin(self.handshake(Box::new(stream), unread, reset, worker, version)).await
    }

    async fn handshake(
        self: &Arc<Self>,
        stream: Box<dyn Duplex>,
        unread: UnreadData,
        reset: ResetHandle,
        worker: usize,
        version: HttpVersion,
    ) -> io::Result<PooledConnection> {
        let is_tenant = self.idle_share.is_some();

        let channel = match version {
            HttpVersion::Http1 => Channel::Http1(http1::Connection::handshake(stream, unread, reset, is_tenant).await?),
            HttpVersion::Http2 => {
                let stream = http2::Stream::new(http2::Connection::handshake(stream, unread, is_tenant).await?);
                if let Some(idle) = self.idle.get(worker)
                    && let Some(slot) = self.admit_idle()
                {
                    idle.http2.add(&stream, slot);
                }
                Channel::Http2(stream)
            }
        };

        Ok(PooledConnection { sender: Sender::new(channel), reused: false, endpoint: Arc::clone(self), worker })
    }

    /// Drops the worker's idle connections after one has failed, because the others are likely broken too.
    pub fn close_idle(&self, worker: usize) {
        if let Some(idle) = self.idle.get(worker) {
            idle.http1.clear();
            idle.http2.clear();
        }
    }

    /// Deprioritizes the endpoint, with exponential backoff.
    pub fn record_failure(&self, clock: Clock) {
        let before = self.failures.fetch_add(1, Ordering::Relaxed);
        let backoff = INITIAL_BACKOFF_DELAY.saturating_mul(1 << before.min(10)).min(MAX_BACKOFF_DELAY);
        let until = clock.now().saturating_add(u64::try_from(backoff.as_millis()).unwrap_or(u64::MAX));
        self.backoff_until.store(until, Ordering::Relaxed);
    }

    pub fn record_success(&self) {
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.backoff_until.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn is_backing_off(&self, clock: Clock) -> bool {
        // Skip reading the clock for endpoints without failures.
        self.failures.load(Ordering::Relaxed) != 0 && self.backoff_until.load(Ordering::Relaxed) > clock.now()
    }
}

async fn open(address: SocketAddr, unread: UnreadData, reset: ResetHandle) -> io::Result<UpstreamSocket> {
    let connect = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connect.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "connect timed out"))??;

    UpstreamSocket::new(stream, unread, reset)
}

/// The endpoints of one Service port.
#[derive(Debug)]
pub struct Pool {
    backend: Backend,
    tls: Option<Arc<TlsClient>>,
    workers: usize,
    endpoints: RwLock<Arc<[Arc<Endpoint>]>>,
    next: AtomicUsize,
    /// When the last endpoint was removed.
    emptied_at: Mutex<Option<Instant>>,
    filled: Notify,
    /// Set for a tenant's backend.
    idle_share: Option<Arc<Share>>,
}

impl Pool {
    pub fn new(backend: Backend, workers: usize) -> Self {
        Self {
            tls: backend.tls.as_deref().map(|settings| Arc::new(TlsClient::new(settings))),
            backend,
            workers,
            endpoints: RwLock::new(Arc::new([])),
            next: AtomicUsize::new(0),
            emptied_at: Mutex::default(),
            filled: Notify::new(),
            idle_share: None,
        }
    }

    pub(super) fn with_idle_share(self, share: Option<Share>) -> Self {
        Self { idle_share: share.map(Arc::new), ..self }
    }

    pub(super) fn has_idle_share(&self) -> bool {
        self.idle_share.is_some()
    }

    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    pub fn contains(&self, address: SocketAddr) -> bool {
        self.endpoints.read().iter().any(|endpoint| endpoint.address == address)
    }

    /// Replaces the endpoints. Those that remain keep their state; connections to removed ones close when their
    /// requests end.
    pub fn set_endpoints(&self, addresses: &[SocketAddr]) {
        let old = Arc::clone(&self.endpoints.read());
        if old.iter().map(|endpoint| endpoint.address).eq(addresses.iter().copied()) {
            return;
        }

        let endpoint = |address: &SocketAddr| {
            let existing = old.iter().find(|endpoint| endpoint.address == *address).cloned();
            existing.unwrap_or_else(|| Arc::new(Endpoint::new(*address, self)))
        };
        *self.endpoints.write() = addresses.iter().map(endpoint).collect();

        if addresses.is_empty() {
            *self.emptied_at.lock() = Some(Instant::now());
        } else {
            self.filled.notify_waiters();
        }
    }

    /// Waits for an endpoint if the pool became empty recently, as when pods are being replaced or are too busy to pass
    /// readiness probes. Returns `false` if there is still none.
    pub async fn wait_for_endpoints(&self) -> bool {
        // Register before checking, to avoid a lost wakeup.
        let filled = self.filled.notified();
        if !self.endpoints.read().is_empty() {
            return true;
        }
        let recently_emptied =
            self.emptied_at.lock().is_some_and(|emptied_at| emptied_at.elapsed() < RECENTLY_EMPTIED_PERIOD);
        recently_emptied && tokio::time::timeout(ENDPOINT_WAIT_TIMEOUT, filled).await.is_ok()
    }

    /// Picks the preferred endpoint among those that are untried and not in backoff.
    pub fn pick_preferred(&self, preference: Preference, tried: &[SocketAddr], clock: Clock) -> Option<Arc<Endpoint>> {
        let endpoints = Arc::clone(&self.endpoints.read());
        let mut usable =
            endpoints.iter().filter(|endpoint| !tried.contains(&endpoint.address) && !endpoint.is_backing_off(clock));
        match preference {
            Preference::Endpoint(id) => usable.find(|endpoint| endpoint.id == id).cloned(),
            Preference::Hash(key) => usable.max_by_key(|endpoint| mix(endpoint.id ^ key)).cloned(),
        }
    }

    /// Picks the next untried endpoint in round-robin order. An endpoint in backoff is picked only if there is no
    /// other.
    pub fn pick(&self, tried: &[SocketAddr], clock: Clock) -> Option<Arc<Endpoint>> {
        let endpoints = Arc::clone(&self.endpoints.read());
        let first = self.next.fetch_add(1, Ordering::Relaxed);

        let mut fallback = None;
        for offset in 0..endpoints.len() {
            let endpoint = endpoints.get(first.wrapping_add(offset) % endpoints.len())?;
            if tried.contains(&endpoint.address) {
                continue;
            }
            if !endpoint.is_backing_off(clock) {
                return Some(Arc::clone(endpoint));
            }
            fallback.get_or_insert(endpoint);
        }

        fallback.cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::cache::NamespacedName;

    #[test]
    fn round_robin_tries_failed_endpoints_last() {
        let backend = Backend { service: NamespacedName::default(), port: 80, ..Backend::default() };
        let pool = Pool::new(backend, 1);
        let clock = Clock::default();
        assert!(pool.pick(&[], clock).is_none());

        let addresses: Vec<SocketAddr> = (1..=3).map(|port| SocketAddr::from(([10, 0, 0, 1], port))).collect();
        pool.set_endpoints(&addresses);
        let ports =
            |count: usize| -> Vec<u16> { (0..count).map(|_| pool.pick(&[], clock).unwrap().address.port()).collect() };
        let mut all = ports(3);
        all.sort_unstable();
        assert_eq!(all, [1, 2, 3]);

        let bad = pool.pick(&[], clock).unwrap();
        bad.record_failure(clock);
        assert!(!ports(6).contains(&bad.address.port()));

        pool.set_endpoints(&[]);
        assert!(pool.pick(&[], clock).is_none());

        pool.set_endpoints(&addresses);
        let others: Vec<SocketAddr> = addresses.iter().copied().filter(|address| *address != bad.address).collect();
        assert_eq!(pool.pick(&others, clock).unwrap().address, bad.address, "a failed endpoint is the last resort");
        assert!(pool.pick(&addresses, clock).is_none());
    }
}

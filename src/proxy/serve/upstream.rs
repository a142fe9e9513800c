//! Pods behind the proxy: which are asked, and the open connections to them.

use crate::plan::table::{Backend, Protocol};
use crate::serve::body::Outgoing;
use crate::serve::socket::Socket;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioExecutor;
use parking_lot::{Mutex, RwLock};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

/// No connection takes longer, whoever still waits for it.
const CONNECT: Duration = Duration::from_secs(15);
/// A pod that did not answer is avoided for so long, and each time twice as long.
const AVOIDED: Duration = Duration::from_secs(1);
const LONGEST_AVOIDED: Duration = Duration::from_secs(30);
/// More connections are not kept open to a pod, by each worker.
const MOST_IDLE: usize = 256;
/// A pod may close a connection that is idle at the moment when a request is sent by it. One that must not be sent twice goes by
/// a connection that was in use so recently, or by a new one.
const FRESH: Duration = Duration::from_secs(1);
/// Servers close idle connections after 5 s and more.
const STALE: Duration = Duration::from_secs(60);

/// A Service that had a pod so recently will have one again soon, and for that a request waits so long.
const RECENTLY: Duration = Duration::from_secs(30);
const AWAITED: Duration = Duration::from_secs(5);

/// A pod's port.
#[derive(Debug)]
pub struct Endpoint {
    /// Where it listens.
    pub address: SocketAddr,
    protocol: Protocol,
    /// Open connections, by worker.
    idle: Vec<Mutex<Idle>>,
    failures: AtomicU32,
    /// In milliseconds since [`Clock`] began.
    avoided_until: AtomicU64,
}

#[derive(Debug, Default)]
struct Idle {
    /// The last one used is the last.
    http1: Vec<(http1::SendRequest<Outgoing>, Instant)>,
    /// One for all requests.
    http2: Option<http2::SendRequest<Outgoing>>,
}

/// Milliseconds since the process began.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Default for Clock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock {
    /// This moment.
    pub fn now(self) -> u64 {
        self.at(Instant::now())
    }

    /// A moment.
    pub fn at(self, moment: Instant) -> u64 {
        u64::try_from(moment.saturating_duration_since(self.0).as_millis()).unwrap_or(u64::MAX)
    }
}

/// A way to send a request.
#[derive(Debug)]
pub enum Sender {
    /// One request at a time.
    Http1(http1::SendRequest<Outgoing>),
    /// Many.
    Http2(http2::SendRequest<Outgoing>),
}

/// A connection in use, which goes back to the others.
#[derive(Debug)]
pub struct Borrowed {
    /// To send by.
    pub sender: Sender,
    /// It has carried other requests before.
    pub reused: bool,
    endpoint: Arc<Endpoint>,
    worker: usize,
}

impl Borrowed {
    /// The answer has come to its end.
    pub fn give_back(self) {
        let Sender::Http1(sender) = self.sender else { return };
        if sender.is_closed() {
            return;
        }
        if let Some(idle) = self.endpoint.idle.get(self.worker) {
            let mut idle = idle.lock();
            if idle.http1.len() < MOST_IDLE {
                idle.http1.push((sender, Instant::now()));
            }
        }
    }
}

impl Endpoint {
    fn new(address: SocketAddr, protocol: Protocol, workers: usize) -> Self {
        let idle = std::iter::repeat_with(Mutex::default).take(workers).collect();
        Self { address, protocol, idle, failures: AtomicU32::new(0), avoided_until: AtomicU64::new(0) }
    }

    /// A connection: an open one, or a new one within `patience`. `repeatable`: no harm is done if the pod closes it at this moment.
    pub async fn connect(
        self: &Arc<Self>,
        worker: usize,
        http2: bool,
        repeatable: bool,
        patience: Duration,
    ) -> io::Result<Borrowed> {
        let http2 = http2 || self.protocol == Protocol::H2c;
        let found = if http2 { self.shared(worker) } else { self.idle(worker, repeatable) };
        if let Some(sender) = found {
            return Ok(self.borrowed(sender, true, worker));
        }
        let (done, made) = oneshot::channel();
        let endpoint = Arc::clone(self);
        tokio::spawn(async move {
            // Whoever asked for it may have gone to another pod: then it is for the next one. A pod that has much to do is not made
            // to begin anew.
            if let Err(Ok(connection)) = done.send(endpoint.make(worker, http2).await) {
                connection.give_back();
            }
        });
        match Box::pin(tokio::time::timeout(patience, made)).await {
            Ok(Ok(made)) => made,
            _ => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer to a connect")),
        }
    }

    fn borrowed(self: &Arc<Self>, sender: Sender, reused: bool, worker: usize) -> Borrowed {
        Borrowed { sender, reused, endpoint: Arc::clone(self), worker }
    }

    async fn make(self: &Arc<Self>, worker: usize, http2: bool) -> io::Result<Borrowed> {
        let stream = open(self.address).await?;
        if http2 {
            let handshake = http2::Builder::new(TokioExecutor::new()).handshake(stream).await;
            let (sender, connection) = handshake.map_err(io::Error::other)?;
            tokio::spawn(async move {
                let _ = connection.await;
            });
            if let Some(idle) = self.idle.get(worker) {
                idle.lock().http2 = Some(sender.clone());
            }
            return Ok(self.borrowed(Sender::Http2(sender), false, worker));
        }
        let (sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(async move {
            // Whoever uses it learns what went wrong.
            let _ = connection.with_upgrades().await;
        });
        Ok(self.borrowed(Sender::Http1(sender), false, worker))
    }

    fn shared(&self, worker: usize) -> Option<Sender> {
        let mut idle = self.idle.get(worker)?.lock();
        if idle.http2.as_ref().is_some_and(http2::SendRequest::is_closed) {
            idle.http2 = None;
        }
        idle.http2.clone().map(Sender::Http2)
    }

    fn idle(&self, worker: usize, repeatable: bool) -> Option<Sender> {
        let mut idle = self.idle.get(worker)?.lock();
        let oldest = if repeatable { STALE } else { FRESH };
        while let Some((sender, since)) = idle.http1.pop() {
            if since.elapsed() > oldest {
                if repeatable {
                    // All others are older.
                    idle.http1.clear();
                } else {
                    idle.http1.push((sender, since));
                }
                return None;
            }
            if sender.is_ready() {
                return Some(Sender::Http1(sender));
            }
        }
        None
    }

    /// A connection that was open led nowhere: others will do no better.
    pub fn forget(&self, worker: usize) {
        if let Some(idle) = self.idle.get(worker) {
            *idle.lock() = Idle::default();
        }
    }

    /// It did not answer, and is asked after others for a while.
    pub fn avoid(&self, clock: Clock) {
        let before = self.failures.fetch_add(1, Ordering::Relaxed);
        let long = AVOIDED.saturating_mul(1 << before.min(10)).min(LONGEST_AVOIDED);
        let until = clock.now().saturating_add(u64::try_from(long.as_millis()).unwrap_or(u64::MAX));
        self.avoided_until.store(until, Ordering::Relaxed);
    }

    /// It answered.
    pub fn answered(&self) {
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
            self.avoided_until.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn is_avoided(&self, clock: Clock) -> bool {
        // Most never failed, and need no clock.
        self.failures.load(Ordering::Relaxed) != 0 && self.avoided_until.load(Ordering::Relaxed) > clock.now()
    }
}

async fn open(address: SocketAddr) -> io::Result<Socket> {
    let connect = tokio::time::timeout(CONNECT, TcpStream::connect(address)).await;
    Socket::new(connect.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer to a connect"))??)
}

/// The pods behind one port of a Service.
#[derive(Debug)]
pub struct Pool {
    backend: Backend,
    workers: usize,
    endpoints: RwLock<Arc<[Arc<Endpoint>]>>,
    next: AtomicUsize,
    /// When the last pod went.
    emptied: Mutex<Option<Instant>>,
    filled: Notify,
}

impl Pool {
    /// Without any.
    pub fn new(backend: Backend, workers: usize) -> Self {
        Self {
            backend,
            workers,
            endpoints: RwLock::new(Arc::new([])),
            next: AtomicUsize::new(0),
            emptied: Mutex::default(),
            filled: Notify::new(),
        }
    }

    /// What it stands for.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// From now on these. What is known of those that stay is kept; connections to others end with their requests.
    pub fn set(&self, addresses: &[SocketAddr]) {
        let old = Arc::clone(&self.endpoints.read());
        if old.iter().map(|endpoint| endpoint.address).eq(addresses.iter().copied()) {
            return;
        }
        let endpoint = |address: &SocketAddr| {
            let known = old.iter().find(|endpoint| endpoint.address == *address).cloned();
            known.unwrap_or_else(|| Arc::new(Endpoint::new(*address, self.backend.protocol, self.workers)))
        };
        *self.endpoints.write() = addresses.iter().map(endpoint).collect();
        if addresses.is_empty() {
            *self.emptied.lock() = Some(Instant::now());
        } else {
            self.filled.notify_waiters();
        }
    }

    /// Waits for a pod where there was one a moment ago: pods are replaced, or are too busy to say that they are ready. False: there
    /// is none.
    pub async fn wait(&self) -> bool {
        // Before the look, so that nothing comes between them.
        let filled = self.filled.notified();
        if !self.endpoints.read().is_empty() {
            return true;
        }
        let had = self.emptied.lock().is_some_and(|emptied| emptied.elapsed() < RECENTLY);
        had && tokio::time::timeout(AWAITED, filled).await.is_ok()
    }

    /// The next in turn that was not tried yet; one that is avoided only if there is no other.
    pub fn pick(&self, tried: &[SocketAddr], clock: Clock) -> Option<Arc<Endpoint>> {
        let endpoints = Arc::clone(&self.endpoints.read());
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let mut avoided = None;
        for offset in 0..endpoints.len() {
            let endpoint = endpoints.get(first.wrapping_add(offset) % endpoints.len())?;
            if tried.contains(&endpoint.address) {
                continue;
            }
            if !endpoint.is_avoided(clock) {
                return Some(Arc::clone(endpoint));
            }
            avoided.get_or_insert(endpoint);
        }
        avoided.cloned()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::plan::world::Name;

    #[test]
    fn pods_take_turns_and_those_that_failed_come_last() {
        let backend = Backend { service: Name::default(), port: 80, protocol: Protocol::Http };
        let (pool, clock) = (Pool::new(backend, 1), Clock::default());
        assert!(pool.pick(&[], clock).is_none());
        let addresses: Vec<SocketAddr> = (1..=3).map(|port| SocketAddr::from(([10, 0, 0, 1], port))).collect();
        pool.set(&addresses);
        let ports =
            |count: usize| -> Vec<u16> { (0..count).map(|_| pool.pick(&[], clock).unwrap().address.port()).collect() };
        let mut all = ports(3);
        all.sort_unstable();
        assert_eq!(all, [1, 2, 3]);
        let bad = pool.pick(&[], clock).unwrap();
        bad.avoid(clock);
        assert!(!ports(6).contains(&bad.address.port()));
        pool.set(&[]);
        assert!(pool.pick(&[], clock).is_none());
        pool.set(&addresses);
        let others: Vec<SocketAddr> = addresses.iter().copied().filter(|address| *address != bad.address).collect();
        assert_eq!(pool.pick(&others, clock).unwrap().address, bad.address, "better than none");
        assert!(pool.pick(&addresses, clock).is_none());
    }
}

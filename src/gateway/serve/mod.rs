//! The data plane: accepts client connections and proxies requests to pods according to the routing table.
//!
//! There is one thread per CPU, each with its own listening sockets, clients and upstream connections, so a request
//! never changes threads.

mod access_log;
mod body;
mod client;
mod connection;
mod forward;
mod handler;
mod headers;
mod metrics;
pub mod policy;
mod request_guard;
mod retry;
mod routing;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;
mod upstream;
mod worker;

pub use access_log::{AccessLogFormat, AccessLogger};
pub use metrics::Metrics;
pub use upstream::Pool;
pub use worker::SharedState;

use crate::serve::client::Client;
use crate::serve::worker::Worker;
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Length of the listen queue.
const LISTEN_BACKLOG: i32 = 4096;
/// TCP keepalive detects clients that vanish in the middle of a request or response.
const KEEPALIVE_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// A port on which the proxy accepts clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerConfig {
    /// The client-facing port, which may differ between the Service and the pod.
    pub port: u16,
    /// The local address to bind.
    pub address: SocketAddr,
    pub tls: bool,
}

/// The running worker threads.
#[derive(Debug)]
pub struct Proxy {
    pub shared: Arc<SharedState>,
    /// The bound listeners, with port 0 replaced by the assigned port.
    pub listener_configs: Vec<ListenerConfig>,
    shutdown: CancellationToken,
    threads: Vec<JoinHandle<()>>,
}

impl Proxy {
    /// Binds the listeners and starts the workers. Requests get 404 until a routing table is set.
    ///
    /// # Errors
    ///
    /// Fails if an address is in use or a thread cannot be spawned.
    pub fn start(shared: SharedState, listener_configs: &[ListenerConfig]) -> io::Result<Self> {
        let (shared, shutdown) = (Arc::new(shared), CancellationToken::new());
        let mut listener_configs = listener_configs.to_vec();
        let acceptor = |config: &ListenerConfig| {
            let tls = config.tls.then(|| tls::acceptor(&shared, config.port));
            tls.transpose().map_err(io::Error::other)
        };
        let acceptors: Vec<Option<TlsAcceptor>> = listener_configs.iter().map(acceptor).collect::<io::Result<_>>()?;
        let mut threads = Vec::new();
        for index in 0..shared.workers {
            let mut listeners = Vec::new();
            for (config, tls) in listener_configs.iter_mut().zip(&acceptors) {
                let listener = bind(config.address)?;
                // For port 0, the other workers reuse the port assigned to the first.
                config.address = listener.local_addr()?;
                listeners.push((listener, *config, tls.clone()));
            }
            let worker = Arc::new(Worker::new(index, &shared));
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let shutdown = shutdown.clone();
            let run = move || runtime.block_on(run_worker(worker, listeners, shutdown));
            threads.push(std::thread::Builder::new().name(format!("proxy-{index}")).spawn(run)?);
        }
        Ok(Self { shared, listener_configs, shutdown, threads })
    }

    /// Graceful shutdown: stops accepting and closes each connection after its current request. Waits at most
    /// `timeout`.
    pub async fn stop(self, timeout: Duration) {
        self.shared.drain();
        self.shutdown.cancel();
        let threads = self.threads;
        let joined = tokio::task::spawn_blocking(move || threads.into_iter().for_each(|thread| drop(thread.join())));
        let _ = tokio::time::timeout(timeout, joined).await;
    }
}

/// Binds with `SO_REUSEPORT`, so that each worker has its own socket and the kernel balances connections.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    // Accepted connections inherit this.
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_IDLE_TIMEOUT).with_interval(KEEPALIVE_INTERVAL).with_retries(4),
    )?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

async fn run_worker(
    worker: Arc<Worker>,
    listeners: Vec<(TcpListener, ListenerConfig, Option<TlsAcceptor>)>,
    shutdown: CancellationToken,
) {
    let connections = TaskTracker::new();
    for (listener, config, tls) in listeners {
        let (worker, connections, shutdown) = (Arc::clone(&worker), connections.clone(), shutdown.clone());
        tokio::spawn(async move {
            let accept = accept(&worker, listener, config, tls, &connections);
            shutdown.run_until_cancelled(accept).await;
        });
    }
    shutdown.cancelled().await;
    connections.close();
    connections.wait().await;
    // Upgraded connections run as separate tasks.
    worker.tunnels.close();
    worker.tunnels.wait().await;
    worker.log().flush_blocking(worker.index);
}

async fn accept(
    worker: &Arc<Worker>,
    listener: TcpListener,
    config: ListenerConfig,
    tls: Option<TlsAcceptor>,
    connections: &TaskTracker,
) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "failed to listen on {}", config.address),
    };
    let scheme = if config.tls { "https" } else { "http" };
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                let client = Client::new(address, config.port, scheme, worker.shared.clock.now());
                connections.spawn(connection::serve(Arc::clone(worker), stream, client, tls.clone()));
            }
            Err(error) => {
                // Usually out of file descriptors; some should be freed soon.
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

#[cfg(test)]
mod testing;

//! The data plane: accepts client connections and proxies requests to pods according to the routing table.
//!
//! There is one thread per CPU, each with its own listening sockets, clients and upstream connections, so a request
//! never changes threads.

mod access_log;
mod admission;
mod backend_tls;
mod batching;
mod body;
mod client;
mod connection;
mod forward;
mod handler;
mod header_list;
mod headers;
mod hop_limit;
mod http1;
mod http2;
mod idle_backends;
mod idle_clients;
mod limits;
mod listeners;
mod metrics;
mod nginx_headers;
pub mod policy;
mod raw_target;
mod request_guard;
mod retry;
mod routing;
mod sender;
mod slots;
mod socket;
mod spellings;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;
mod udp;
mod upstream;
mod worker;

pub use access_log::{AccessLogFormat, AccessLogger};
pub(crate) use listeners::KEEPALIVE;
pub use metrics::Metrics;
#[cfg(test)]
pub use routing::RoutingState;
pub use upstream::Pool;
pub use worker::SharedState;

use crate::plan::table::ListenerProtocol;
use crate::serve::connection::Transport;
use crate::serve::listeners::Listener;
use crate::serve::tls::TlsServer;
use crate::serve::worker::Worker;
use socket2::Socket;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A port of the shared address.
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
        let shared = Arc::new(shared);
        let shutdown = CancellationToken::new();

        let mut listener_configs = listener_configs.to_vec();
        let sockets: Vec<_> = (0..shared.workers).map(|_| shared.listeners.lock().add_worker()).collect();
        for config in &mut listener_configs {
            let protocol = if config.tls { ListenerProtocol::Tls } else { ListenerProtocol::Http };
            config.address = shared.listeners.lock().open_shared(config.port, protocol, config.address)?;
        }

        let mut threads = Vec::new();
        for (index, sockets) in sockets.into_iter().enumerate() {
            let worker = Arc::new(Worker::new(index, &shared));
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let shutdown = shutdown.clone();
            let run = move || runtime.block_on(run_worker(worker, sockets, shutdown));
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

async fn run_worker(
    worker: Arc<Worker>,
    mut sockets: mpsc::UnboundedReceiver<(Socket, Listener)>,
    shutdown: CancellationToken,
) {
    let connections = TaskTracker::new();
    while let Some(Some((socket, listener))) = shutdown.run_until_cancelled(sockets.recv()).await {
        let worker = Arc::clone(&worker);
        let connections = connections.clone();
        let shutdown = shutdown.clone();
        tokio::spawn(async move {
            let closed = listener.closed.clone().unwrap_or_default();
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                () = closed.cancelled() => {}
                Err(error) = accept(&worker, socket, &listener, &connections) => {
                    tracing::error!(port = listener.id.port, %error, "failed to listen");
                }
            }
        });
    }

    drop(sockets);
    connections.close();
    connections.wait().await;

    // Upgraded connections run as separate tasks.
    worker.tunnels.close();
    worker.tunnels.wait().await;

    worker.log().flush_blocking(worker.index);
}

async fn accept(
    worker: &Arc<Worker>,
    socket: Socket,
    listener: &Listener,
    connections: &TaskTracker,
) -> io::Result<()> {
    let transport = match listener.protocol {
        ListenerProtocol::Http => Transport::Http,
        ListenerProtocol::Tcp => Transport::Tcp,
        ListenerProtocol::Tls => {
            Transport::Tls(Arc::new(TlsServer::new(&worker.shared, listener.id).map_err(io::Error::other)?))
        }
        ListenerProtocol::Udp => return udp::serve(&worker.shared, socket.into(), listener.id).await,
    };

    let socket = tokio::net::TcpListener::from_std(socket.into())?;
    loop {
        match socket.accept().await {
            Ok((stream, address)) => {
                let serve = connection::serve(Arc::clone(worker), stream, address, listener.id, transport.clone());
                if let Some(closed) = listener.closed.clone() {
                    connections.spawn(closed.run_until_cancelled_owned(Box::pin(serve)));
                } else {
                    connections.spawn(serve);
                }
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

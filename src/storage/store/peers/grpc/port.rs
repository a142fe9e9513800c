//! The peer port's server. It has its own threads, so votes, heartbeats and entries never wait behind API work.
//!
//! Raft RPCs from masters are served on the Raft thread, which avoids a thread switch per message. Everything else,
//! including handshakes, runs on the server's threads.

use crate::member::raise_priority;
use crate::peers::grpc::accept::{Accepted, PeerAcceptor};
use crate::peers::grpc::{CONNECTION_WINDOW_BYTES, PeersService, STREAM_WINDOW_BYTES};
use futures::StreamExt;
use raftsman_pki::{HostCredentials, RetirementGuard};
use raftsman_proto::v1::peers_server::PeersServer;
use raftsman_util::coalesce::CoalescingIo;
use std::io;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;

/// Nodes' streams share these threads. There are two, because one may be busy with a handshake.
const THREADS: usize = 2;

/// HTTP/2 keepalive settings.
#[derive(Debug, Clone, Copy)]
struct Keepalive {
    /// The idle time before a ping.
    interval: Duration,
    /// The timeout for its response.
    timeout: Duration,
}

const KEEPALIVE: Keepalive = Keepalive { interval: Duration::from_secs(1), timeout: Duration::from_secs(2) };

/// For Raft's connections. Their clients detect failures, so this only frees the connections of a dead host.
const RAFT_KEEPALIVE: Keepalive = Keepalive { interval: Duration::from_secs(10), timeout: Duration::from_secs(2) };

/// For connections other than Raft's in a large cluster, where each ping is multiplied by the number of nodes.
/// Longer than any heartbeat interval, so that a node's stream needs no pings.
const LARGE_CLUSTER_KEEPALIVE: Keepalive =
    Keepalive { interval: Duration::from_secs(30), timeout: Duration::from_secs(10) };

/// Why the server failed.
#[derive(Debug, thiserror::Error)]
enum ServerError {
    #[error(transparent)]
    Listener(#[from] io::Error),
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
    /// The task that serves Raft's connections was cancelled or panicked.
    #[error(transparent)]
    RaftTask(#[from] tokio::task::JoinError),
}

/// A running server of the peer port.
pub struct PeerPort {
    stop: Option<oneshot::Sender<()>>,
    ended: Option<oneshot::Receiver<Result<(), ServerError>>>,
}

impl PeerPort {
    /// Serves `services`, and the Raft service on the runtime `raft`, with mutual TLS until [`PeerPort::stop`].
    ///
    /// The services run on the server's threads, so they must move any long work to another runtime.
    pub(crate) fn serve(
        listener: TcpListener,
        tls: &HostCredentials,
        services: Routes,
        peers: PeersServer<PeersService>,
        raft: Handle,
        is_large_cluster: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let (acceptor, connections) = PeerAcceptor::new(tls, raft.clone())?;
        let tls = tls.clone();
        let services = services.add_service(peers.clone());

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("peer-port")
            .on_thread_start(raise_priority)
            .enable_all()
            .build()?;

        // Move the listener from this runtime's I/O driver to the new one's.
        let listener = listener.into_std()?;

        let (stop, stopped) = oneshot::channel::<()>();
        let (end, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name("peer-port".into()).spawn(move || {
            let result = runtime.block_on(async {
                let listener = TcpListener::from_std(listener)?;
                let mut raft = raft.spawn(serve(Routes::new(peers), connections.peers, tls.clone(), RAFT_KEEPALIVE));
                let result = tokio::select! {
                    result = serve_clients(services, connections.others, tls, is_large_cluster) => result,
                    // Ends when the member stops.
                    result = &mut raft => result.unwrap_or_else(|error| Err(error.into())),
                    () = acceptor.run(listener) => Ok(()),
                    // A stop message, or the sender was dropped.
                    _ = stopped => Ok(()),
                };
                raft.abort();
                result
            });

            // Do not wait: nodes may have open streams.
            runtime.shutdown_background();
            let _ = end.send(result);
        });

        thread.map(|_| Self { stop: Some(stop), ended: Some(ended) })
    }

    /// Waits until the server stops, and returns the reason.
    pub async fn ended(&mut self) -> String {
        let Some(ended) = &mut self.ended else { return "it has ended".into() };

        let result = ended.await;
        self.ended = None;

        match result {
            Ok(Ok(())) => "it was stopped".into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "its thread panicked".into(),
        }
    }

    /// Stops the server and closes all connections except Raft's, which end with the store.
    pub async fn stop(mut self) {
        drop(self.stop.take());
        self.ended().await;
    }
}

/// A server's keepalive is fixed, so there is one for each, and a connection stays with the one that it was given to.
async fn serve_clients(
    services: Routes,
    mut connections: Accepted,
    tls: HostCredentials,
    is_large_cluster: impl Fn() -> bool,
) -> Result<(), ServerError> {
    let (small_queue, small_connections) = mpsc::channel(1);
    let (large_queue, large_connections) = mpsc::channel(1);
    let small = serve(services.clone(), small_connections, tls.clone(), KEEPALIVE);
    let large = serve(services, large_connections, tls, LARGE_CLUSTER_KEEPALIVE);

    let distribute = async {
        while let Some(connection) = connections.recv().await {
            let queue = if is_large_cluster() { &large_queue } else { &small_queue };
            if queue.send(connection).await.is_err() {
                break;
            }
        }
    };

    tokio::select! {
        result = small => result,
        result = large => result,
        () = distribute => Ok(()),
    }
}

async fn serve(
    services: Routes,
    connections: Accepted,
    tls: HostCredentials,
    keepalive: Keepalive,
) -> Result<(), ServerError> {
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(keepalive.interval))
        .http2_keepalive_timeout(Some(keepalive.timeout))
        .add_routes(services);

    let guard = move |stream| CoalescingIo::new(RetirementGuard::new(stream, &tls));
    let connections = ReceiverStream::new(connections).map(move |connection| connection.map(&guard));

    Ok(server.serve_with_incoming(connections).await?)
}

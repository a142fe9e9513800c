//! The API server's listener: accepts connections within its limits, and shuts down gracefully.

use super::connected::ConnectedClients;
use super::connection::Connection;
use super::connection_limit::ConnectionLimiter;
use super::handler::{Handler, instance_id, unix_millis};
use super::operations::Operations;
use super::tls::{ServerTls, ServerTlsError};
use crate::backup::BackupSource;
use crate::fairness::{ADJUSTMENT_INTERVAL, FlowController};
use crate::stream::NodeClients;
use crate::write::Api;
use futures::FutureExt as _;
use raftsman_util::connection_slots::Slots;
use raftsman_util::task::SpawnBoxed;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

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
    handler: Arc<Handler>,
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

        let handler = Handler {
            api,
            nodes,
            operations,
            metrics,
            fairness,
            feeds: Arc::default(),
            revocations: super::revocation::Revocations::default(),
            aggregator: crate::aggregate::Aggregator::default(),
            discovery: super::discovery::Discovery::default(),
            shutdown: CancellationToken::new(),
            instance_id: instance_id(&address),
            started: unix_millis(),
            address,
            backup,
        };

        Ok(Self {
            handler: Arc::new(handler),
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
                _ = adjust_interval.tick() => self.handler.fairness.adjust(),
                () = shutdown.cancelled() => break,
            }
        }

        // The kernel has already accepted these connections; closing the listener would reset them.
        while let Some(Ok((stream, peer))) = listener.accept().now_or_never() {
            self.spawn_connection(stream, peer, &mut connections);
        }
        drop(listener);

        self.drain_tracker.close();
        self.handler.shutdown.cancel();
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
            handler: self.handler.clone(),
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

//! The receiving side: tracks another node's connections, and tickles them when that node becomes unresponsive.

use futures::{FutureExt as _, Stream, StreamExt as _};
use raftsman_network::interface::{SharedAddresses, TcpConnection};
use raftsman_node_objects::cache::UnresponsiveNodes;
use raftsman_proto::v1::witness_server::Witness;
use raftsman_proto::v1::{ConnectionChange, ConnectionChanges, FollowResponse};
use raftsman_util::task;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

/// How long connections are kept after the stream ends. A dying host may end its stream first; by then the masters have
/// marked it unresponsive, even if they had to elect a leader.
const RETENTION_PERIOD: Duration = Duration::from_secs(15);
/// Per announcer: four times the default conntrack limit of Linux.
const MAX_CONNECTIONS: usize = 1 << 20;

/// Implements the gRPC service `Witness`.
#[derive(Clone)]
pub struct ConnSyncService {
    /// Sends the tickles.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Nodes whose hosts do not respond.
    pub unresponsive: watch::Receiver<UnresponsiveNodes>,
}

impl ConnSyncService {
    /// Tracks the connections of one announcer.
    pub(super) async fn track(mut self, mut updates: impl Stream<Item = Result<ConnectionChanges, Status>> + Unpin) {
        let Some(Ok(ConnectionChanges { node, changes })) = updates.next().await else { return };
        let mut open = HashSet::new();
        apply_changes(&mut open, changes);

        let receive = async {
            while let Some(Ok(next)) = updates.next().await {
                apply_changes(&mut open, next.changes);
            }
            tokio::time::sleep(RETENTION_PERIOD).await;
        };
        let became_unresponsive = tokio::select! {
            biased;
            unresponsive = self.unresponsive.wait_for(|unresponsive| unresponsive.contains(&node)).map(|result| result.is_ok()) => unresponsive,
            () = receive => false,
        };

        if became_unresponsive && !open.is_empty() {
            tracing::info!(
                node,
                connections = open.len(),
                "announcer is unresponsive; resetting its client connections"
            );
            if let Err(error) = self.addresses.tickle(open.into_iter().collect()).await {
                tracing::warn!(node, %error, "failed to reset the connections of an unresponsive announcer; clients will wait for their own timeouts");
            }
        }
    }
}

fn apply_changes(open: &mut HashSet<TcpConnection>, changes: Vec<ConnectionChange>) {
    for ConnectionChange { client, server, ended } in changes {
        let (Ok(client), Ok(server)) = (client.parse(), server.parse()) else { continue };
        let connection = TcpConnection { client, server };
        if ended {
            open.remove(&connection);
        } else if open.len() < MAX_CONNECTIONS {
            open.insert(connection);
        }
    }
}

#[tonic::async_trait]
impl Witness for ConnSyncService {
    async fn follow(&self, request: Request<Streaming<ConnectionChanges>>) -> Result<Response<FollowResponse>, Status> {
        // Spawned, because this future is dropped with the connection, which is when the work begins.
        let result = task::spawn(self.clone().track(request.into_inner())).await;
        result.map(|()| Response::new(FollowResponse {})).map_err(|error| Status::internal(error.to_string()))
    }
}

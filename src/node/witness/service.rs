//! The witness: remembers another node's connections, and tickles them when that one falls silent.

use crate::world::Silent;
use futures::{FutureExt as _, Stream, StreamExt as _};
use raftsman_network::border::{SharedAddresses, TcpConnection};
use raftsman_proto::v1::witness_server::Witness;
use raftsman_proto::v1::{ConnectionChange, ConnectionChanges, FollowResponse};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

/// A machine that dies may end its stream first; the masters have found it silent by then, also if they had to elect a leader.
const AFTER_THE_END: Duration = Duration::from_secs(15);
/// Connections of one carrier that are remembered: four times what Linux tracks by default.
const MOST: usize = 1 << 20;

/// The gRPC service `Witness`.
#[derive(Clone)]
pub struct WitnessService {
    /// Tickles.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Nodes whose machines do not answer.
    pub silent: watch::Receiver<Silent>,
}

impl WitnessService {
    /// Follows one carrier.
    pub(super) async fn witness(mut self, mut told: impl Stream<Item = Result<ConnectionChanges, Status>> + Unpin) {
        let Some(Ok(ConnectionChanges { node, changes })) = told.next().await else { return };
        let mut open = HashSet::new();
        take(&mut open, changes);
        let follow = async {
            while let Some(Ok(next)) = told.next().await {
                take(&mut open, next.changes);
            }
            tokio::time::sleep(AFTER_THE_END).await;
        };
        let fell_silent = tokio::select! {
            biased;
            silent = self.silent.wait_for(|silent| silent.contains(&node)).map(|seen| seen.is_ok()) => silent,
            () = follow => false,
        };
        if fell_silent && !open.is_empty() {
            tracing::info!(node, connections = open.len(), "a carrier is silent: its clients are told");
            if let Err(error) = self.addresses.tickle(open.into_iter().collect()).await {
                tracing::warn!(node, %error, "clients of a silent carrier wait until their own time limits");
            }
        }
    }
}

fn take(open: &mut HashSet<TcpConnection>, changes: Vec<ConnectionChange>) {
    for ConnectionChange { client, server, ended } in changes {
        let (Ok(client), Ok(server)) = (client.parse(), server.parse()) else { continue };
        let connection = TcpConnection { client, server };
        if ended {
            open.remove(&connection);
        } else if open.len() < MOST {
            open.insert(connection);
        }
    }
}

#[tonic::async_trait]
impl Witness for WitnessService {
    async fn follow(&self, request: Request<Streaming<ConnectionChanges>>) -> Result<Response<FollowResponse>, Status> {
        // The request is dropped with its connection, and the work begins only then.
        let witnessed = tokio::spawn(self.clone().witness(request.into_inner())).await;
        witnessed.map(|()| Response::new(FollowResponse {})).map_err(|error| Status::internal(error.to_string()))
    }
}

//! The leader's gRPC service for other masters: it receives the heartbeats that they relay, and lists the VIP's clients.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use raftsman_apiserver::ConnectedClients;
use raftsman_config::Role;
use raftsman_master_base::Identity;
use raftsman_master_network::vip::conn_sync::local_clients;
use raftsman_master_nodes::LeaderMemory;
use raftsman_proto::v1::leader_server::Leader;
use raftsman_proto::v1::{ClientList, ClientsRequest, HeartbeatsRequest, HeartbeatsResponse};
use raftsman_state::store::Store;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// The gRPC service `Leader`.
pub struct LeaderService {
    /// Records heartbeats.
    pub memory: Arc<LeaderMemory>,
    /// Confirms leadership.
    pub store: Arc<dyn Store>,
    /// The clients connected through the virtual IP.
    pub clients: ConnectedClients,
    /// Ends the streams.
    pub shutdown: CancellationToken,
}

#[tonic::async_trait]
impl Leader for LeaderService {
    type ClientsStream = BoxStream<'static, Result<ClientList, Status>>;

    async fn heartbeats(&self, request: Request<HeartbeatsRequest>) -> Result<Response<HeartbeatsResponse>, Status> {
        Identity::from_request(&request)?.require_current(&self.store.view(), Role::Master)?;
        let ack = self.memory.acknowledge(&request.into_inner().nodes, self.store.as_ref()).await;
        Ok(Response::new(ack.map(HeartbeatsResponse::from).unwrap_or_default()))
    }

    async fn clients(&self, request: Request<ClientsRequest>) -> Result<Response<Self::ClientsStream>, Status> {
        Identity::from_request(&request)?.require_current(&self.store.view(), Role::Master)?;
        Ok(Response::new(
            local_clients(&self.clients).take_until(self.shutdown.clone().cancelled_owned()).map(Ok).boxed(),
        ))
    }
}

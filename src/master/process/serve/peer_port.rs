//! Serves the peer port: Raft, and the gRPC services for other masters and for nodes.

use super::Master;
use crate::MasterError;
use crate::leader_service::LeaderService;
use raftsman_master_admin::{MemberStatus, MembershipService};
use raftsman_master_leader::{ApiExecutor, StoreViews};
use raftsman_master_nodes::{
    HeartbeatRelay, MastersService, NodeRedirects, NodeStreams, OutdatedAgents, TunnelService,
};
use raftsman_proto::v1::leader_server::LeaderServer;
use raftsman_proto::v1::masters_server::MastersServer;
use raftsman_proto::v1::membership_server::MembershipServer;
use raftsman_proto::v1::support_server::SupportServer;
use raftsman_proto::v1::tunnels_server::TunnelsServer;
use raftsman_reconciler::{EventRecorder, SystemClock};
use raftsman_store::PeerPort;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// The largest message that a master sends to a node.
const MAX_NODE_MESSAGE_BYTES: usize = 16 << 20;

impl Master {
    /// `vip_release` ends the streams on which followers track the virtual IP's clients.
    pub fn serve_peer_port(
        &self,
        listener: TcpListener,
        heartbeats: &HeartbeatRelay,
        member_status: Arc<MemberStatus>,
        vip_release: &CancellationToken,
    ) -> Result<PeerPort, MasterError> {
        let masters = MastersService(Arc::new(self.node_streams(heartbeats)));
        let membership = MembershipService { status: member_status, certificates: self.certificates.clone() };
        let leader = LeaderService {
            memory: self.leader_memory.clone(),
            store: self.store.clone(),
            clients: self.vip_clients.clone(),
            shutdown: vip_release.child_token(),
        };

        let services = Routes::default()
            .add_service(SupportServer::from_arc(self.support.clone()))
            .add_service(TunnelsServer::new(TunnelService(self.tunnels.clone())))
            .add_service(LeaderServer::new(leader))
            .add_service(MembershipServer::new(membership))
            .add_service(MastersServer::new(masters).max_encoding_message_size(MAX_NODE_MESSAGE_BYTES));
        let services = raftsman_master_logs::add_services(services, &self.config, &self.logs, self.store.clone());

        let memory = self.leader_memory.clone();
        let api = self.api.clone();
        let is_large_cluster = move || memory.is_scaled(&api.store().view());

        self.store.serve_peers(listener, &self.credentials, services, is_large_cluster).map_err(MasterError::PeerPort)
    }

    fn node_streams(&self, heartbeats: &HeartbeatRelay) -> NodeStreams {
        let views = Arc::new(StoreViews(self.store.clone()));
        let executor = Arc::new(ApiExecutor::new(self.api.clone(), None));
        let recorder = EventRecorder::new(views, executor, Arc::new(SystemClock::new()));

        NodeStreams {
            api: self.api.clone(),
            relay: heartbeats.relay.clone(),
            recorder: Arc::new(recorder),
            router: self.router.clone(),
            nodes: self.nodes.clone(),
            tunnels: self.tunnels.clone(),
            cluster_id: self.config.cluster_id.clone(),
            masters: self.store.members(),
            lineage: self.lineage.clone(),
            outdated: OutdatedAgents::default(),
            redirects: self.config.tiebreaker.then(NodeRedirects::default),
            shutdown: self.shutdown.child_token(),
            runtime: tokio::runtime::Handle::current(),
        }
    }
}

//! Starts the tasks for the control plane's virtual IP.

use super::listeners::VipBinding;
use super::tasks::spawn;
use super::{Master, ServerFactory};
use crate::{ConfigError, MasterError};
use futures::FutureExt as _;
use raftsman_master_base::Peers;
use raftsman_master_network::vip::conn_sync::{ClientTracker, remote_clients};
use raftsman_master_network::vip::{self, ServeFn};
use raftsman_network::ControlPlaneVip;
use raftsman_state::store::Store as _;
use raftsman_util::panic_guard::restart_on_panic;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Both are empty without a virtual IP.
#[derive(Default)]
pub struct VipTasks {
    /// On a follower, tracks the leader's clients.
    _client_tracker: JoinSet<()>,
    /// On the leader, holds the address and serves it.
    pub holder: JoinSet<()>,
}

impl Master {
    /// The holder gives the address up and ends when `release` fires.
    pub async fn spawn_vip_tasks(
        &self,
        binding: VipBinding,
        server_factory: Arc<ServerFactory>,
        release: &CancellationToken,
    ) -> Result<VipTasks, MasterError> {
        let address = ControlPlaneVip::new(binding.address, self.config.address, raftsman_sys::send_frame).await;
        let address = Arc::new(address.map_err(|error| MasterError::Config(ConfigError::VirtualIp(error)))?);

        let client_tracker = self.spawn_client_tracker(binding.address, address.clone());

        let serve = self.serve_vip_clients(server_factory);
        let store = self.store.clone();
        let listener = binding.listener;
        let release = release.clone();
        let hold = move || {
            vip::hold_while_leader(store.clone(), address.clone(), listener.clone(), serve.clone(), release.clone())
        };
        let holder = spawn(async { restart_on_panic("virtual-address", hold).await });

        Ok(VipTasks { _client_tracker: client_tracker, holder })
    }

    fn spawn_client_tracker(&self, server: SocketAddr, address: Arc<ControlPlaneVip>) -> JoinSet<()> {
        // Separate channels, so that a broken stream does not fail requests to members.
        let peers = Peers::new(&self.credentials, self.store.members());
        let tracker = ClientTracker {
            member_id: self.member_id,
            server,
            address,
            watch_member: Arc::new(move |member| remote_clients(&peers, member)),
            leadership: self.store.leadership(),
        };

        spawn(async move { restart_on_panic("virtual-address-witness", || tracker.clone().run()).await })
    }

    fn serve_vip_clients(&self, server_factory: Arc<ServerFactory>) -> ServeFn {
        let clients = self.vip_clients.clone();

        Arc::new(move |listener, closing| {
            let server = server_factory.build().map_err(io::Error::other)?.with_client_registry(clients.clone());
            Ok(vip::Server {
                connections: server.drain_tracker(),
                running: server.run(listener, closing).map(drop).boxed(),
            })
        })
    }
}

//! Watches a running master, and shuts it down.

use super::{KeyRotations, Master, VipTasks};
use crate::store_config::own_level;
use crate::tiebreaker::release_unused_code;
use crate::{StopReason, key_migration, level};
use raftsman_apiserver::ServerError;
use raftsman_master_network::HostNetwork;
use raftsman_master_nodes::HeartbeatRelay;
use raftsman_state::store::Store as _;
use raftsman_store::PeerPort;
use raftsman_util::panic_guard::restart_on_panic;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// A master's servers and tasks, the last one started first: fields are dropped in this order.
pub struct Running {
    pub problem_tasks: JoinSet<()>,
    pub log_tasks: JoinSet<()>,
    pub backup_tasks: JoinSet<()>,
    pub vip: VipTasks,
    pub api_servers: JoinSet<Result<(), ServerError>>,
    /// Has the API servers finish their requests and end.
    pub api_shutdown: CancellationToken,
    pub leader_tasks: JoinSet<()>,
    pub key_fetch: JoinSet<()>,
    pub peer_port: PeerPort,
    /// Has the virtual IP's holder give it up and end.
    pub vip_release: CancellationToken,
    pub _routing: JoinSet<()>,
    pub isolation_warnings: JoinSet<()>,
    pub heartbeats: HeartbeatRelay,
}

impl Running {
    /// Runs the master's maintenance until a shutdown is ordered, or until a part that the master needs has ended.
    pub async fn wait(&mut self, master: &Master, rotations: &KeyRotations) -> Option<StopReason> {
        let Master { config, store, member_id, .. } = master;
        let host_network = HostNetwork { config, store: &**store, member: *member_id, members: store.members() };
        let follow_level = || level::run(store.clone(), *member_id, own_level(config));
        let watch_window = || master.window.run(config, &master.credentials, store);
        let mut store_ended = store.ended();

        tokio::select! {
            biased; // Tasks that end because of a shutdown or a store failure are not the cause.
            () = master.shutdown.cancelled() => None,
            Ok(error) = store_ended.wait_for(Option::is_some) => error.clone().map(StopReason::Store),
            Some(ended) = self.api_servers.join_next() => Some(StopReason::ApiServer(ended)),
            Some(ended) = self.leader_tasks.join_next() => Some(StopReason::LeaderTasks(ended)),
            // This task ends normally once it has the keys.
            Some(Err(error)) = self.key_fetch.join_next() => Some(StopReason::KeyFetch(error)),
            () = self.heartbeats.relay.stopped() => Some(StopReason::HeartbeatRelay),
            Some(ended) = self.vip.holder.join_next() => Some(StopReason::VirtualIp(ended)),
            reason = self.peer_port.ended() => Some(StopReason::PeerServer(reason.into())),
            never = restart_on_panic("certificates", || master.certificates.maintain()) => match never {},
            never = restart_on_panic("ca-rotation", || rotations.ca.maintain()) => match never {},
            never = restart_on_panic("token-keys", || rotations.token_keys.maintain()) => match never {},
            never = restart_on_panic("store-quota", || master.monitor.run()) => match never {},
            never = restart_on_panic("host-network", || host_network.run()) => match never {},
            never = restart_on_panic("upgrade-window", watch_window) => match never {},
            never = key_migration::run(config, &**store) => match never {},
            never = release_unused_code(config.tiebreaker, store.leadership()) => match never {},
            error = restart_on_panic("cluster-level", follow_level) => Some(StopReason::Level(error)),
        }
    }

    /// Hands over the leadership, then the virtual IP, finishes the requests in flight, and stops the store last.
    pub async fn shut_down(mut self, master: &Master) {
        master.shutdown.cancel();
        drop(self.problem_tasks);
        drop(self.backup_tasks);
        drop(self.isolation_warnings);

        master.store.transfer_leadership().await;
        while self.leader_tasks.join_next().await.is_some() {}

        self.vip_release.cancel();
        while self.vip.holder.join_next().await.is_some() {}

        self.api_shutdown.cancel();
        while self.api_servers.join_next().await.is_some() {}

        if let Some(audit) = &master.audit {
            audit.flush().await;
        }
        drop(self.log_tasks);

        master.store.shutdown().await;
        self.peer_port.stop().await; // Peers were served until the leadership was handed over.
        drop(self.heartbeats);
    }
}

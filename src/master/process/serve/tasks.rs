//! Starts a master's background tasks. Each restarts after a panic, and stops when the returned value is dropped.

use super::Master;
use crate::MasterError;
use crate::leader_tasks::LeaderTasks;
use raftsman_master_admin::{MemberStatus, fetch_keys, warn_while_isolated};
use raftsman_master_leader::ReadyClient;
use raftsman_master_nodes::HeartbeatRelay;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Runs one task in a set of its own.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn_boxed(task);
    tasks
}

pub fn spawn_isolation_warnings(member_status: Arc<MemberStatus>) -> JoinSet<()> {
    let warn = move || warn_while_isolated(member_status.clone());
    spawn(async { restart_on_panic("isolation-warnings", warn).await })
}

impl Master {
    pub fn start_heartbeat_relay(&self) -> Result<HeartbeatRelay, MasterError> {
        HeartbeatRelay::start(&self.credentials, self.leader_memory.clone(), self.store.clone(), self.store.members())
            .map_err(MasterError::HeartbeatThread)
    }

    pub fn spawn_router(&self) -> JoinSet<()> {
        let router = self.router.clone();
        let store = self.store.clone();

        spawn(async move { restart_on_panic("node-router", || router.follow(&*store)).await })
    }

    /// The task ends once this master has the cluster's keys.
    pub fn spawn_key_fetch(&self) -> JoinSet<()> {
        let pki = self.config.pki.clone();
        let member_id = self.member_id;
        let peers = self.peers.clone();
        let members = self.store.members();

        let fetch = move || fetch_keys(pki.clone(), member_id, peers.clone(), members.clone());
        spawn(async { restart_on_panic("cluster-keys", fetch).await })
    }

    pub fn spawn_leader_tasks(&self, ready: ReadyClient) -> JoinSet<()> {
        let leader_tasks = Arc::new(LeaderTasks {
            federation: self.federation.clone(),
            api: self.api.clone(),
            nodes: self.nodes.clone(),
            memory: self.leader_memory.clone(),
            router: self.router.clone(),
            config: self.config.clone(),
            credentials: self.credentials.clone(),
            members: self.store.members(),
            ready,
            scheduling: self.scheduling.clone(),
            status: self.leader_status.clone(),
        });
        let shutdown = self.shutdown.child_token();

        let follow_leadership = move || leader_tasks.clone().run(shutdown.clone());
        spawn(async { restart_on_panic("leadership", follow_leadership).await })
    }

    pub fn spawn_log_tasks(&self) -> JoinSet<()> {
        raftsman_master_logs::spawn(&self.config, &self.logs, &self.store, self.member_id, &self.credentials)
    }
}

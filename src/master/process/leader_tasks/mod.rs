//! Starts the leader tasks when this member becomes leader, and stops them when it loses leadership.

mod term;

use raftsman_apiserver::NodeClients;
use raftsman_apiserver::write::Api;
use raftsman_config::HostConfig;
use raftsman_master_addons::AddonPublisher;
use raftsman_master_base::LeaderStatus;
use raftsman_master_federation::Federation;
use raftsman_master_leader::{ReadyClient, Scheduling, node_summaries, standby};
use raftsman_master_nodes::{LeaderMemory, Router};
use raftsman_pki::HostCredentials;
use raftsman_state::store::Members;
use raftsman_util::panic_guard;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long Events are kept (upstream: `--event-ttl`).
pub const EVENT_TTL: Duration = Duration::from_secs(3600);
/// How many terminated pods are kept (upstream: `--terminated-pod-gc-threshold`).
pub const TERMINATED_POD_THRESHOLD: usize = 12_500;

/// Before restarting tasks that stopped unexpectedly.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The dependencies of the leader tasks, shared across terms.
pub struct LeaderTasks {
    /// The write path.
    pub api: Arc<Api>,
    /// Connections to nodes, and through them to servers in pods.
    pub nodes: Arc<NodeClients>,
    /// Receives node heartbeats.
    pub memory: Arc<LeaderMemory>,
    /// Knows the nodes that are connected to this master.
    pub router: Arc<Router>,
    pub config: HostConfig,
    /// For the CA certificates, which are published in every namespace.
    pub credentials: HostCredentials,
    pub members: watch::Receiver<Arc<Members>>,
    /// Probes the masters' readiness.
    pub ready: ReadyClient,
    pub scheduling: Arc<Scheduling>,
    pub federation: Arc<Federation>,
    /// Where failures are reported.
    pub status: Arc<LeaderStatus>,
}

impl LeaderTasks {
    /// Follows the leadership until `shutdown` fires.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        // Followers too supply the leader with their add-on manifests.
        let mut publishing = JoinSet::new();
        publishing.spawn_boxed(self.clone().publish_addons());

        let mut following = JoinSet::new();
        following.spawn_boxed(standby::run(self.scheduling.standby.clone(), self.api.store().clone()));
        following.spawn_boxed(node_summaries::run(self.api.store().clone()));

        let mut leadership = self.api.store().leadership();
        loop {
            let leading = leadership.borrow_and_update().leading;
            self.status.set_leading(leading.is_some());

            let cancel = shutdown.child_token();
            let mut work = JoinSet::new();
            if let Some(term) = leading {
                tracing::info!(term, "became leader; starting scheduler and controllers");
                // Only this task begins and ends the table: one that outlived its term would swallow heartbeats.
                let (heartbeats, clock) = self.memory.begin(term, &self.api.store().view());
                work.spawn_boxed(term::lead(self.clone(), term, clock, heartbeats, cancel.clone()));
            }

            let keep_running = loop {
                tokio::select! {
                    biased; // A shutdown also ends the tasks, which is not a failure.
                    () = shutdown.cancelled() => break false,
                    changed = leadership.changed() => if changed.is_err() { break false },
                    Some(ended) = work.join_next() => {
                        tracing::error!(?ended, "scheduler and controllers stopped while this member is leader; restarting them");
                        self.memory.end();
                        break tokio::time::timeout(RESTART_DELAY, shutdown.cancelled()).await.is_err();
                    }
                }
                if leadership.borrow().leading != leading {
                    break true;
                }
            };

            cancel.cancel();
            self.memory.end();
            work.shutdown().await;
            if let Some(term) = leading {
                tracing::info!(term, "no longer leader; stopped scheduler and controllers");
            }

            if !keep_running {
                return;
            }
        }
    }

    async fn publish_addons(self: Arc<Self>) {
        let publish = || {
            AddonPublisher::new(&self.config, self.api.store().clone(), self.members.clone(), self.status.clone()).run()
        };
        match panic_guard::restart_on_panic("addon-files", publish).await {}
    }
}

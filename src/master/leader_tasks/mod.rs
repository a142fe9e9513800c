//! Starts the leader tasks when this member becomes leader, and stops them when it loses leadership.

use raftsman_api::heartbeat;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, bootstrap_objects};
use raftsman_config::HostConfig;
use raftsman_controller::{Limits, Runner, SystemClock};
use raftsman_controllers::{HeartbeatTable, Heartbeats as _, Settings, SignToken, UsageTable};
use raftsman_master_addons::{AddonApplier, AddonPublisher};
use raftsman_master_admin::CsrSigner;
use raftsman_master_base::LeaderStatus;
use raftsman_master_federation::Federation;
use raftsman_master_leader::{
    ApiExecutor, ApiServices, CaPublishers, EndpointReconciler, MetricsAdapters, ReadyClient, Scheduling,
    SilenceChecks, StoreViews, built_in, metrics, node_summaries, pod_metrics, quorum, standby,
};
use raftsman_master_network::{AnnouncerTask, BackendTask, address_hook};
use raftsman_master_nodes::{LeaderMemory, Router};
use raftsman_pki::HostCredentials;
use raftsman_scheduler::SchedulerDriver;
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
                work.spawn_boxed(self.clone().lead(term, clock, heartbeats, cancel.clone()));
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

    async fn apply_addons(self: Arc<Self>, term: u64) {
        let apply = || AddonApplier::new(self.api.clone(), term, self.members.clone(), self.status.clone()).run();
        panic_guard::restart_on_panic("addons", apply).await;
    }

    /// Has the scheduler prefer the nodes that are known to be connected, until the others would count as lost by
    /// default. Heartbeats alone would take a whole interval to show them.
    fn prefer_connected_nodes(&self, scheduler: SchedulerDriver, heartbeats: Arc<HeartbeatTable>) -> SchedulerDriver {
        let period = heartbeat::grace_period(heartbeats.interval(), None);
        let router = self.router.clone();

        scheduler
            .with_connected_nodes(period, move |node| heartbeats.last_seen(node).is_some() || router.has_stream(node))
    }

    async fn lead(
        self: Arc<Self>,
        term: u64,
        clock: Arc<SystemClock>,
        heartbeats: Arc<HeartbeatTable>,
        cancel: CancellationToken,
    ) {
        built_in::create(self.api.clone(), term, self.status.clone(), cancel.clone()).await;

        let initial_objects = bootstrap_objects(self.api.config()).unwrap_or_default(); // `built_in` reports the error.
        let usage = Arc::new(UsageTable::default());
        let adapters =
            Arc::new(MetricsAdapters { api: self.api.clone(), nodes: self.nodes.clone(), results: Arc::default() });
        let signer = self.api.clone();
        let sign_token: SignToken = Arc::new(move |account, secret| signer.secret_token(account, secret));

        let settings = |scheduler: Arc<SchedulerDriver>| Settings {
            placement: scheduler,
            fencing_mode: self.config.timing.fencing,
            rebalance_after_failover: self.config.timing.rebalance_after_failover,
            bootstrap_objects: initial_objects.clone(),
            heartbeats: heartbeats.clone(),
            usage: usage.clone(),
            adapter_metrics: adapters.results.clone(),
            node_grace_period: self.config.timing.node_grace_period(),
            default_toleration_seconds: self.config.timing.default_toleration_seconds,
            cluster_cidrs: self.config.network.pod_ranges(),
            fencing_deadline: Duration::from_secs(self.config.timing.fencing_deadline_seconds.into()),
            load_balancer: self.config.network.load_balancer.clone(),
            node_ports: self.config.network.node_ports,
            event_ttl: EVENT_TTL,
            terminated_pod_threshold: TERMINATED_POD_THRESHOLD,
        };

        let store = self.api.store();
        let executor = Arc::new(
            ApiExecutor::new(self.api.clone(), Some(term))
                .with_extension_servers(self.nodes.clone())
                .with_query_handlers(self.scheduling.clone(), adapters.clone()),
        );

        let controllers = || async {
            let scheduler = SchedulerDriver::new(&self.scheduling.config, self.scheduling.extender_results.clone());
            let scheduler = scheduler.with_standby(self.scheduling.standby.clone());
            let scheduler = self.prefer_connected_nodes(scheduler, heartbeats.clone());
            let scheduler = Arc::new(scheduler.with_metrics(Arc::clone(&metrics::SCHEDULER)));

            let mut controllers = raftsman_controllers::all(settings(scheduler.clone()));
            controllers.push(scheduler);

            let views = Arc::new(StoreViews(store.clone()));
            let runner = Runner::new(controllers, views, executor.clone(), clock.clone(), Limits::default());
            let _running = self.status.controllers_running();
            runner.run(cancel.clone()).await;
        };

        let masters = || {
            let masters = EndpointReconciler::new(&self.config, self.members.clone(), self.ready.clone());
            masters.run(store.clone(), executor.clone(), cancel.clone())
        };

        let services = || {
            let services = ApiServices {
                api: self.api.clone(),
                nodes: self.nodes.clone(),
                members: self.members.clone(),
                credentials: self.credentials.clone(),
                executor: executor.clone(),
                heartbeats: heartbeats.clone(),
                clock: clock.clone(),
            };
            cancel.clone().run_until_cancelled_owned(services.run())
        };

        let ca_publishers = CaPublishers {
            credentials: self.credentials.clone(),
            sign_token,
            store: store.clone(),
            executor: executor.clone(),
            clock: clock.clone(),
        };

        let signing = || {
            let store = store.clone();
            let pki = self.config.pki.dir.clone();
            cancel.clone().run_until_cancelled_owned(CsrSigner { store, executor: executor.clone(), pki }.run())
        };

        let quorum = || cancel.run_until_cancelled(quorum::monitor(&**store, &heartbeats, &*clock));

        let announcing = || {
            let announcers = AnnouncerTask {
                store: store.clone(),
                executor: executor.clone(),
                heartbeats: heartbeats.clone(),
                clock: clock.clone(),
                port: self.config.ports.node,
                term,
            };
            cancel.clone().run_until_cancelled_owned(announcers.run())
        };

        let fencing = || {
            let checks =
                SilenceChecks::new(&self.config, store.clone(), self.nodes.clone(), heartbeats.clone(), clock.clone());
            cancel.clone().run_until_cancelled_owned(checks.run())
        };

        let backend = || {
            let task = BackendTask { store: store.clone(), network: self.config.network.clone(), term };
            let address_hook = address_hook::run(store.clone(), self.config.clone());
            cancel.clone().run_until_cancelled_owned(async move {
                futures::future::join(task.run(), address_hook).await;
            })
        };

        let pod_metrics = || {
            let api = self.api.clone();
            let nodes = self.nodes.clone();
            let usage = usage.clone();
            cancel.clone().run_until_cancelled_owned(pod_metrics::run(api, nodes, usage))
        };

        // A task of its own, because applying a large CRD would hold up the others.
        let mut addons = JoinSet::new();
        addons.spawn_boxed(self.clone().apply_addons(term));
        let mut federation = JoinSet::new();
        federation.spawn_boxed(self.federation.clone().lead(term, clock.clone()));

        tokio::join!(
            panic_guard::restart_on_panic("quorum-monitor", quorum),
            // Polled before the remaining tasks, whose first step may read every node.
            panic_guard::restart_on_panic("controllers", controllers),
            panic_guard::restart_on_panic("load-balancer-carriers", announcing),
            panic_guard::restart_on_panic("fencing-witnesses", fencing),
            panic_guard::restart_on_panic("network-backend", backend),
            panic_guard::restart_on_panic("usages", pod_metrics),
            panic_guard::restart_on_panic("certificates", signing),
            panic_guard::restart_on_panic("ca-publishers", || ca_publishers.run(cancel.clone())),
            panic_guard::restart_on_panic("api-services", services),
            panic_guard::restart_on_panic("kubernetes-endpoints", masters),
        );
    }
}

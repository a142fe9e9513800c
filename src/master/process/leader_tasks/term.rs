//! The list of tasks that run during one term of leadership.

use super::{EVENT_TTL, LeaderTasks, TERMINATED_POD_THRESHOLD};
use raftsman_api::heartbeat;
use raftsman_apiserver::bootstrap_objects;
use raftsman_controllers::{HeartbeatTable, Heartbeats as _, Settings, UsageTable};
use raftsman_master_addons::AddonApplier;
use raftsman_master_admin::CsrSigner;
use raftsman_master_leader::{
    ApiExecutor, ApiServices, CaPublishers, EndpointReconciler, MachineProbes, MetricsAdapters, SilenceChecks,
    StoreViews, built_in, metrics, pod_metrics, quorum,
};
use raftsman_master_network::{AnnouncerTask, BackendTask, address_hook};
use raftsman_reconciler::{Limits, Runner, SystemClock};
use raftsman_scheduler::SchedulerDriver;
use raftsman_state::Key;
use raftsman_state::store::Store;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Runs the tasks of a term until `cancel` fires. Each restarts alone after a panic.
pub async fn lead(
    shared: Arc<LeaderTasks>,
    number: u64,
    clock: Arc<SystemClock>,
    heartbeats: Arc<HeartbeatTable>,
    cancel: CancellationToken,
) {
    built_in::create(shared.api.clone(), number, shared.status.clone(), cancel.clone()).await;
    let term = Term::new(&shared, number, clock, heartbeats, cancel);

    // A task of its own, because applying a large CRD would hold up the others.
    let mut addons = JoinSet::new();
    addons.spawn_boxed(apply_addons(shared.clone(), number));
    let mut federation = JoinSet::new();
    federation.spawn_boxed(shared.federation.clone().lead(number, term.clock.clone()));

    tokio::join!(
        restart_on_panic("quorum-monitor", || term.monitor_quorum()),
        // Polled before the remaining tasks, whose first step may read every node.
        restart_on_panic("controllers", || term.run_controllers()),
        restart_on_panic("load-balancer-carriers", || term.assign_announcers()),
        restart_on_panic("fencing-witnesses", || term.check_silent_nodes()),
        restart_on_panic("machine-probes", || term.probe_machines()),
        restart_on_panic("network-backend", || term.maintain_backend()),
        restart_on_panic("usages", || term.collect_pod_metrics()),
        restart_on_panic("certificates", || term.sign_requests()),
        restart_on_panic("ca-publishers", || term.publish_cas()),
        restart_on_panic("api-services", || term.check_api_services()),
        restart_on_panic("kubernetes-endpoints", || term.reconcile_endpoints()),
    );
}

async fn apply_addons(shared: Arc<LeaderTasks>, term: u64) {
    let apply = || AddonApplier::new(shared.api.clone(), term, shared.members.clone(), shared.status.clone()).run();
    restart_on_panic("addons", apply).await;
}

/// What the tasks of one term share. It outlasts their restarts.
struct Term<'a> {
    shared: &'a LeaderTasks,
    store: &'a Arc<dyn Store>,
    number: u64,
    clock: Arc<SystemClock>,
    heartbeats: Arc<HeartbeatTable>,
    cancel: CancellationToken,
    /// Its writes are rejected once the term has ended.
    executor: Arc<ApiExecutor>,
    initial_objects: Vec<(Key, Value)>,
    usage: Arc<UsageTable>,
    adapters: Arc<MetricsAdapters>,
}

impl<'a> Term<'a> {
    fn new(
        shared: &'a LeaderTasks,
        number: u64,
        clock: Arc<SystemClock>,
        heartbeats: Arc<HeartbeatTable>,
        cancel: CancellationToken,
    ) -> Self {
        let LeaderTasks { api, nodes, scheduling, .. } = shared;
        let initial_objects = bootstrap_objects(api.config()).unwrap_or_default(); // `built_in` reports the error.

        let adapters = Arc::new(MetricsAdapters { api: api.clone(), nodes: nodes.clone(), results: Arc::default() });
        let executor = ApiExecutor::new(api.clone(), Some(number))
            .with_extension_servers(nodes.clone())
            .with_query_handlers(scheduling.clone(), adapters.clone());

        Self {
            shared,
            store: api.store(),
            number,
            clock,
            heartbeats,
            cancel,
            executor: Arc::new(executor),
            initial_objects,
            usage: Arc::default(),
            adapters,
        }
    }

    async fn monitor_quorum(&self) {
        self.cancel.run_until_cancelled(quorum::monitor(&**self.store, &self.heartbeats, &*self.clock)).await;
    }

    async fn run_controllers(&self) {
        let scheduler = Arc::new(self.scheduler());
        let mut controllers = raftsman_controllers::all(self.controller_settings(scheduler.clone()));
        controllers.push(scheduler);

        let views = Arc::new(StoreViews(self.store.clone()));
        let runner = Runner::new(controllers, views, self.executor.clone(), self.clock.clone(), Limits::default());
        let _running = self.shared.status.controllers_running();
        runner.run(self.cancel.clone()).await;
    }

    fn scheduler(&self) -> SchedulerDriver {
        let scheduling = &self.shared.scheduling;
        let scheduler = SchedulerDriver::new(&scheduling.config, scheduling.extender_results.clone())
            .with_standby(scheduling.standby.clone());

        // It prefers the nodes that are known to be connected, until the others would count as lost by default.
        // Heartbeats alone would take a whole interval to show them.
        let period = heartbeat::grace_period(self.heartbeats.interval(), None);
        let heartbeats = self.heartbeats.clone();
        let router = self.shared.router.clone();

        scheduler
            .with_connected_nodes(period, move |node| heartbeats.last_seen(node).is_some() || router.has_stream(node))
            .with_metrics(Arc::clone(&metrics::SCHEDULER))
    }

    fn controller_settings(&self, scheduler: Arc<SchedulerDriver>) -> Settings {
        let timing = &self.shared.config.timing;
        let network = &self.shared.config.network;

        Settings {
            placement: scheduler,
            fencing_mode: timing.fencing,
            rebalance_after_failover: timing.rebalance_after_failover,
            bootstrap_objects: self.initial_objects.clone(),
            heartbeats: self.heartbeats.clone(),
            usage: self.usage.clone(),
            adapter_metrics: self.adapters.results.clone(),
            node_grace_period: timing.node_grace_period(),
            default_toleration_seconds: timing.default_toleration_seconds,
            cluster_cidrs: network.pod_ranges(),
            fencing_deadline: Duration::from_secs(timing.fencing_deadline_seconds.into()),
            load_balancer: network.load_balancer.clone(),
            node_ports: network.node_ports,
            event_ttl: EVENT_TTL,
            terminated_pod_threshold: TERMINATED_POD_THRESHOLD,
        }
    }

    async fn assign_announcers(&self) {
        let announcers = AnnouncerTask {
            store: self.store.clone(),
            executor: self.executor.clone(),
            heartbeats: self.heartbeats.clone(),
            clock: self.clock.clone(),
            port: self.shared.config.ports.node,
            term: self.number,
        };

        self.cancel.run_until_cancelled(announcers.run()).await;
    }

    async fn check_silent_nodes(&self) {
        let LeaderTasks { config, nodes, .. } = self.shared;
        let checks =
            SilenceChecks::new(config, self.store.clone(), nodes.clone(), self.heartbeats.clone(), self.clock.clone());

        self.cancel.run_until_cancelled(checks.run()).await;
    }

    async fn probe_machines(&self) {
        let probes = MachineProbes {
            store: self.store.clone(),
            heartbeats: self.heartbeats.clone(),
            clock: self.clock.clone(),
            configured_grace_period: self.shared.config.timing.node_grace_period(),
        };

        self.cancel.run_until_cancelled(probes.run()).await;
    }

    async fn maintain_backend(&self) {
        let config = &self.shared.config;
        let backend = BackendTask { store: self.store.clone(), network: config.network.clone(), term: self.number };
        let address_hook = address_hook::run(self.store.clone(), config.clone());

        self.cancel.run_until_cancelled(futures::future::join(backend.run(), address_hook)).await;
    }

    async fn collect_pod_metrics(&self) {
        let collect = pod_metrics::run(self.shared.api.clone(), self.shared.nodes.clone(), self.usage.clone());
        self.cancel.run_until_cancelled(collect).await;
    }

    async fn sign_requests(&self) {
        let pki = self.shared.config.pki.dir.clone();
        let signer = CsrSigner { store: self.store.clone(), executor: self.executor.clone(), pki };

        self.cancel.run_until_cancelled(signer.run()).await;
    }

    async fn publish_cas(&self) {
        let api = self.shared.api.clone();
        let publishers = CaPublishers {
            credentials: self.shared.credentials.clone(),
            sign_token: Arc::new(move |account, secret| api.secret_token(account, secret)),
            store: self.store.clone(),
            executor: self.executor.clone(),
            clock: self.clock.clone(),
        };

        publishers.run(self.cancel.clone()).await;
    }

    async fn check_api_services(&self) {
        let services = ApiServices {
            api: self.shared.api.clone(),
            nodes: self.shared.nodes.clone(),
            members: self.shared.members.clone(),
            credentials: self.shared.credentials.clone(),
            executor: self.executor.clone(),
            heartbeats: self.heartbeats.clone(),
            clock: self.clock.clone(),
        };

        self.cancel.run_until_cancelled(services.run()).await;
    }

    async fn reconcile_endpoints(&self) {
        let LeaderTasks { config, members, ready, .. } = self.shared;
        let reconciler = EndpointReconciler::new(config, members.clone(), ready.clone());

        reconciler.run(self.store.clone(), self.executor.clone(), self.cancel.clone()).await;
    }
}

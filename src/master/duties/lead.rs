//! Starts the duties when this member leads and stops them when it no longer does.

use crate::backups::ScheduledBackups;
use crate::duties::adapters::Adapters;
use crate::duties::backend::BackendDuty;
use crate::duties::carriers::Carriers;
use crate::duties::fencing::SilenceChecks;
use crate::duties::ready::ReadyClient;
use crate::duties::services::ApiServices;
use crate::duties::signing::Signing;
use crate::duties::{ApiExecutor, DutyStatus, Scheduling, built_in, kubernetes, usages, views::StoreViews};
use crate::nodes::LeaderMemory;
use raftsman_api::config::HostConfig;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, first_objects};
use raftsman_controllers::{HeartbeatTable, Limits, Runner, Settings, SignToken, SystemClock, UsageTable, panics};
use raftsman_scheduler::SchedulerDriver;
use raftsman_store::border::Members;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long Events are kept (upstream: `--event-ttl`).
const EVENT_TTL: Duration = Duration::from_secs(3600);
/// Ended pods kept (upstream: `--terminated-pod-gc-threshold`).
const TERMINATED_PODS: usize = 12_500;

/// Duties that could not be begun are begun again after this.
const AGAIN: Duration = Duration::from_secs(1);

/// What the duties of every leadership need.
pub struct Duties {
    /// The write path.
    pub api: Arc<Api>,
    /// Ways to nodes, and through them to servers in pods.
    pub nodes: Arc<NodeClients>,
    /// Where nodes' signs of life end.
    pub memory: Arc<LeaderMemory>,
    /// The cluster.
    pub config: HostConfig,
    /// The authority's certificate, published in every namespace.
    pub ca: String,
    /// The masters.
    pub members: watch::Receiver<Arc<Members>>,
    /// Asks masters whether they are ready.
    pub ready: ReadyClient,
    /// How pods are scheduled.
    pub scheduling: Arc<Scheduling>,
    /// Backups that the leader makes by itself, if it is to.
    pub backups: Option<ScheduledBackups>,
    /// Where failures are reported.
    pub status: Arc<DutyStatus>,
}

impl Duties {
    /// Follows the leadership until `shutdown` fires.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let mut leadership = self.api.store().leadership();
        loop {
            let leading = leadership.borrow_and_update().leading;
            self.status.set_leading(leading.is_some());
            let over = shutdown.child_token();
            let mut work = JoinSet::new();
            if let Some(term) = leading {
                tracing::info!(term, "leading: scheduler and controllers start");
                // Begun and ended by this task alone: a table that outlives its leadership would swallow heartbeats.
                let (heartbeats, clock) = self.memory.begin(term);
                work.spawn(self.clone().lead(term, clock, heartbeats, over.clone()));
            }
            let goes_on = loop {
                tokio::select! {
                    biased; // A stop ends the duties too, and is no failure of theirs.
                    () = shutdown.cancelled() => break false,
                    changed = leadership.changed() => if changed.is_err() { break false },
                    Some(ended) = work.join_next() => {
                        tracing::error!(?ended, "scheduler and controllers ended while this member leads: they start again");
                        self.memory.end();
                        break tokio::time::timeout(AGAIN, shutdown.cancelled()).await.is_err();
                    }
                }
                if leadership.borrow().leading != leading {
                    break true;
                }
            };
            over.cancel();
            self.memory.end();
            work.shutdown().await;
            if let Some(term) = leading {
                tracing::info!(term, "leading no more: scheduler and controllers stopped");
            }
            if !goes_on {
                return;
            }
        }
    }

    async fn lead(
        self: Arc<Self>,
        term: u64,
        clock: Arc<SystemClock>,
        heartbeats: Arc<HeartbeatTable>,
        over: CancellationToken,
    ) {
        built_in::create(self.api.clone(), term, self.status.clone(), over.clone()).await;
        let first_objects = first_objects(self.api.config()).unwrap_or_default(); // `built_in` reports the error.
        let used = Arc::new(UsageTable::default());
        let adapters =
            Arc::new(Adapters { api: self.api.clone(), nodes: self.nodes.clone(), readings: Arc::default() });
        let signer = self.api.clone();
        let sign_token: SignToken = Arc::new(move |account, secret| signer.secret_token(account, secret));
        let settings = || Settings {
            first_objects: first_objects.clone(),
            ca_pem: self.ca.clone(),
            sign_token: sign_token.clone(),
            heartbeats: heartbeats.clone(),
            usages: used.clone(),
            readings: adapters.readings.clone(),
            node_grace: Duration::from_secs(self.config.timing.node_grace_seconds.into()),
            pod_ranges: self.config.network.pod_ranges(),
            fencing_deadline: Duration::from_secs(self.config.timing.fencing_deadline_seconds.into()),
            load_balancer: self.config.network.load_balancer.clone(),
            event_ttl: EVENT_TTL,
            terminated_pods: TERMINATED_PODS,
        };
        let store = self.api.store();
        let executor =
            Arc::new(ApiExecutor::new(self.api.clone(), Some(term)).asking(self.scheduling.clone(), adapters.clone()));
        let controllers = || async {
            let mut controllers = raftsman_controllers::all(settings());
            controllers.push(Arc::new(SchedulerDriver::new(&self.scheduling.config, self.scheduling.opinions.clone())));
            let views = Arc::new(StoreViews(store.clone()));
            let runner = Runner::new(controllers, views, executor.clone(), clock.clone(), Limits::default());
            let _running = self.status.controllers_running();
            runner.run(over.clone()).await;
        };
        let masters = || {
            let masters = kubernetes::Masters::new(&self.config, self.members.clone(), self.ready.clone());
            masters.run(store.clone(), executor.clone(), over.clone())
        };
        let backups = || async {
            if let Some(backups) = self.backups.clone() {
                backups.reporting_to(self.status.clone()).run(store.clone(), clock.clone(), over.clone()).await;
            }
        };
        let services = || {
            let services = ApiServices {
                api: self.api.clone(),
                nodes: self.nodes.clone(),
                members: self.members.clone(),
                ca: self.ca.clone(),
                executor: executor.clone(),
            };
            over.clone().run_until_cancelled_owned(services.run())
        };
        let signing = || {
            let (store, pki) = (store.clone(), self.config.pki.dir.clone());
            over.clone().run_until_cancelled_owned(Signing { store, executor: executor.clone(), pki }.run())
        };
        let carrying = || {
            let carriers = Carriers {
                store: store.clone(),
                executor: executor.clone(),
                heartbeats: heartbeats.clone(),
                clock: clock.clone(),
                port: self.config.ports.node,
                term,
            };
            over.clone().run_until_cancelled_owned(carriers.run())
        };
        let fencing = || {
            let checks = SilenceChecks::new(&self.config, store.clone(), heartbeats.clone(), clock.clone());
            over.clone().run_until_cancelled_owned(checks.run())
        };
        let connecting = || {
            let duty = BackendDuty { store: store.clone(), network: self.config.network.clone(), term };
            over.clone().run_until_cancelled_owned(duty.run())
        };
        let measuring = || {
            let (api, nodes, used) = (self.api.clone(), self.nodes.clone(), used.clone());
            over.clone().run_until_cancelled_owned(usages::keep(api, nodes, used))
        };
        tokio::join!(
            panics::keep("load-balancer-carriers", carrying),
            panics::keep("fencing-witnesses", fencing),
            panics::keep("network-backend", connecting),
            panics::keep("usages", measuring),
            panics::keep("certificates", signing),
            panics::keep("api-services", services),
            panics::keep("controllers", controllers),
            panics::keep("kubernetes-endpoints", masters),
            panics::keep("scheduled-backups", backups),
        );
    }
}

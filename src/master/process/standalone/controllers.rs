//! Starts the selected controllers of a standalone server.

use super::selection::select;
use super::{DEFAULT_TOLERATION_SECONDS, MEMBER_ID, MEMBER_NAME, StandaloneConfig, StandaloneError, TERM};
use crate::leader_tasks::{EVENT_TTL, TERMINATED_POD_THRESHOLD};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{NodeClients, bootstrap_objects};
use raftsman_config::Timing;
use raftsman_controllers::{HeartbeatTable, Settings, SignToken, UsageTable, ca_publishers};
use raftsman_master_admin::CsrSigner;
use raftsman_master_leader::{ApiExecutor, ApiServices, StoreViews};
use raftsman_pki::HostCredentials;
use raftsman_reconciler::{Controller, Limits, Runner, SystemClock};
use raftsman_scheduler::SchedulerDriver;
use raftsman_state::store::{MemberInfo, Members};
use raftsman_util::task::SpawnBoxed as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(super) const API_SERVICES: &str = "apiservice-controller";
const CSR_SIGNER: &str = "certificate-controller";

pub(super) fn spawn(
    config: &StandaloneConfig,
    api: &Arc<Api>,
    nodes: &Arc<NodeClients>,
    credentials: HostCredentials,
    pki: &Path,
) -> Result<JoinSet<()>, StandaloneError> {
    let heartbeats = Arc::new(HeartbeatTable::after_uptime(Duration::ZERO));
    let mut controllers = all(config, api, heartbeats.clone(), &credentials.current().ca);

    let names = controllers.iter().map(|controller| controller.name()).chain([API_SERVICES, CSR_SIGNER]);
    let enabled = select(&config.controllers, names.collect())?;
    controllers.retain(|controller| enabled.contains(&controller.name()));

    let executor = Arc::new(ApiExecutor::new(api.clone(), Some(TERM)).with_extension_servers(nodes.clone()));
    let clock = Arc::new(SystemClock::new());
    let views = Arc::new(StoreViews(api.store().clone()));
    let runner = Runner::new(controllers, views, executor.clone(), clock.clone(), Limits::default());

    let mut tasks = JoinSet::new();
    tasks.spawn_boxed(async move { runner.run(CancellationToken::new()).await });

    if enabled.contains(&CSR_SIGNER) {
        let signer = CsrSigner { store: api.store().clone(), executor: executor.clone(), pki: pki.to_owned() };
        tasks.spawn_boxed(signer.run());
    }

    if enabled.contains(&API_SERVICES) {
        let member = MemberInfo { id: MEMBER_ID, name: MEMBER_NAME.to_owned(), address: String::new(), voter: true };
        let (_, members) = watch::channel(Arc::new(Members { all: vec![member] }));
        let services =
            ApiServices { api: api.clone(), nodes: nodes.clone(), members, credentials, executor, heartbeats, clock };
        tasks.spawn_boxed(services.run());
    }
    Ok(tasks)
}

fn all(
    config: &StandaloneConfig,
    api: &Arc<Api>,
    heartbeats: Arc<HeartbeatTable>,
    ca: &str,
) -> Vec<Arc<dyn Controller>> {
    let timing = Timing::default();
    let scheduler = Arc::new(SchedulerDriver::new(&Default::default(), Arc::default()));

    let mut controllers = raftsman_controllers::all(Settings {
        bootstrap_objects: bootstrap_objects(api.config()).unwrap_or_default(),
        heartbeats,
        usage: Arc::new(UsageTable::default()),
        adapter_metrics: Arc::default(),
        node_grace_period: timing.node_grace_period(),
        default_toleration_seconds: DEFAULT_TOLERATION_SECONDS,
        cluster_cidrs: config.network.pod_ranges(),
        fencing_deadline: Duration::from_secs(timing.fencing_deadline_seconds.into()),
        load_balancer: config.network.load_balancer.clone(),
        node_ports: config.network.node_ports,
        placement: scheduler.clone(),
        fencing_mode: timing.fencing,
        rebalance_after_failover: timing.rebalance_after_failover,
        event_ttl: EVENT_TTL,
        terminated_pod_threshold: TERMINATED_POD_THRESHOLD,
    });

    let signer = api.clone();
    let sign_token: SignToken = Arc::new(move |account, secret| signer.secret_token(account, secret));
    controllers.extend(ca_publishers(ca, sign_token));
    controllers.push(scheduler);

    controllers
}

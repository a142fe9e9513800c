//! Builds the parts of a master that its servers and tasks share.

use super::storage::Storage;
use crate::MasterError;
use crate::window::WindowMonitor;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{ApiConfig, Auditor, BackupSource, ConnectedClients, HttpWebhookClient, NodeClients};
use raftsman_config::HostConfig;
use raftsman_logs::host::HostLogs;
use raftsman_master_admin::{CaRotation, Certificates, MemberStatus, SupportOperations};
use raftsman_master_backups::{BackupStatus, ScheduledBackups, VolumeBackups};
use raftsman_master_base::{LeaderStatus, Peers};
use raftsman_master_federation::Federation;
use raftsman_master_leader::Scheduling;
use raftsman_master_nodes::{LeaderMemory, LineageCheck, Router, TunnelBroker};
use raftsman_master_problems::{MasterSurveyor, ProblemMonitor};
use raftsman_master_quota::{Monitor, QuotaStore};
use raftsman_pki::{HostCredentials, PkiDirectory};
use raftsman_store::RaftStore;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The shared parts. Servers and tasks are in [`Running`](super::Running), which is dropped first.
pub struct Master {
    pub config: HostConfig,
    pub member_id: u64,
    pub credentials: HostCredentials,
    pub logs: HostLogs,
    pub shutdown: CancellationToken,

    pub certificates: Arc<Certificates>,
    pub peers: Arc<Peers>,
    pub window: Arc<WindowMonitor>,
    pub support: Arc<SupportOperations>,
    pub federation: Arc<Federation>,
    pub volume_backups: Arc<VolumeBackups>,

    pub api: Arc<Api>,
    pub audit: Option<Arc<Auditor>>,
    /// The clients that are connected through the virtual IP.
    pub vip_clients: ConnectedClients,

    pub nodes: Arc<NodeClients>,
    pub router: Arc<Router>,
    pub tunnels: Arc<TunnelBroker>,
    pub lineage: Arc<LineageCheck>,

    pub scheduling: Arc<Scheduling>,
    pub leader_memory: Arc<LeaderMemory>,
    pub leader_status: Arc<LeaderStatus>,

    pub monitor: Monitor,
    pub quota: Arc<QuotaStore>,
    pub store: Arc<RaftStore>,
}

impl Master {
    pub fn new(
        config: HostConfig,
        member_id: u64,
        pki: PkiDirectory,
        Storage { store, quota, monitor }: Storage,
        logs: HostLogs,
        shutdown: CancellationToken,
    ) -> Result<Self, MasterError> {
        let credentials = pki.credentials().clone();
        let certificates = Arc::new(Certificates::new(&config, pki, store.clone(), store.members()));

        let nodes = NodeClients::new(credentials.clone()).with_front_proxy_identity(certificates.front_proxy.clone());
        let router = Arc::new(Router::default());
        let tunnels = TunnelBroker::new(member_id, &credentials, store.members(), store.clone(), router.clone());
        let tunnels = Arc::new(tunnels);
        let nodes = Arc::new(nodes.with_tunnels(tunnels.clone()));

        let settings = api_config(&config);
        let node_port = settings.node_port;
        let webhook_client = || HttpWebhookClient { store: store.clone(), nodes: nodes.clone(), node_port };
        let scheduling = Arc::new(Scheduling::new(config.scheduler.as_ref(), webhook_client())?);

        let audit = config.audit.as_ref().map(Auditor::open).transpose();
        let audit = audit.map_err(MasterError::Audit)?;
        let settings = ApiConfig { audit: audit.clone(), ..settings };
        let api = Api::with_webhook_client(quota.clone(), settings, Arc::new(webhook_client()));

        let fencing_deadline = Duration::from_secs(config.timing.fencing_deadline_seconds.into());
        let leader_memory = Arc::new(LeaderMemory::new(fencing_deadline, config.timing.node_grace_period()));
        let leader_status = Arc::new(LeaderStatus::default());

        let peers = Arc::new(Peers::new(&credentials, store.members()));
        let support = SupportOperations {
            config: config.clone(),
            store: store.clone(),
            peers: peers.clone(),
            nodes: nodes.clone(),
        };
        let federation =
            Federation::new(api.clone(), &config, credentials.clone(), store.members(), leader_status.clone());
        let volume_backups = VolumeBackups::new(
            &config,
            store.clone(),
            api.clone(),
            nodes.clone(),
            monitor.limits,
            leader_status.clone(),
        );

        Ok(Self {
            config,
            member_id,
            credentials,
            logs,
            shutdown,
            certificates,
            peers,
            window: Arc::default(),
            support: Arc::new(support),
            federation: Arc::new(federation),
            volume_backups: Arc::new(volume_backups),
            api,
            audit,
            vip_clients: ConnectedClients::default(),
            nodes,
            router,
            tunnels,
            lineage: Arc::new(LineageCheck::new(store.clone())),
            scheduling,
            leader_memory,
            leader_status,
            monitor,
            quota,
            store,
        })
    }

    pub fn backup_source(&self) -> BackupSource {
        BackupSource {
            cluster: self.config.cluster.clone(),
            cluster_id: self.config.cluster_id.clone(),
            master: self.config.name.clone(),
            network: serde_json::json!(self.config.network).to_string(),
            pki: self.config.pki.dir.clone(),
        }
    }

    pub fn scheduled_backups(&self) -> ScheduledBackups {
        let source = self.backup_source();
        ScheduledBackups::new(&self.config, source, self.store.clone(), self.monitor.limits, self.leader_status.clone())
    }

    pub fn problem_monitor(&self, members: Arc<MemberStatus>, ca: Arc<CaRotation>) -> Arc<ProblemMonitor> {
        let surveyor = Box::new(MasterSurveyor { members, ca });
        Arc::new(ProblemMonitor::new(&self.config.name, self.api.clone(), surveyor))
    }

    pub fn member_status(&self, backups: Arc<BackupStatus>) -> Arc<MemberStatus> {
        Arc::new(MemberStatus {
            lineage: self.lineage.clone(),
            window: self.window.clone(),
            store: self.store.clone(),
            peers: self.peers.clone(),
            credentials: self.credentials.clone(),
            api: self.api.clone(),
            problems: self.certificates.problems.clone(),
            pki: self.config.pki.dir.clone(),
            data_dir: self.monitor.directory.clone(),
            quota: self.quota.clone(),
            leader_status: self.leader_status.clone(),
            node_contact: self.leader_memory.clone(),
            backups,
            logs: self.logs.clone(),
        })
    }
}

fn api_config(config: &HostConfig) -> ApiConfig {
    ApiConfig {
        token_key: Some(config.pki.dir.join("sa.key")),
        authentication: config.authentication.clone().unwrap_or_default(),
        tenants_by_default: config.tenants_by_default,
        ..ApiConfig::from_network(&config.network, &config.ports, config.timing.default_toleration_seconds)
    }
}

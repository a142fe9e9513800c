//! Serves the API, with the routes for administration, on the host's own addresses.

use super::Master;
use crate::MasterError;
use crate::operations::MasterOperations;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{BackupSource, NodeClients, Server, ServerError, ServerTls};
use raftsman_config::{HostConfig, Role};
use raftsman_master_admin::{
    CaRotation, ChangeForwarder, JoinHandler, MemberOperations, MemberStatus, TokenKeyRotation,
};
use raftsman_master_logs::search_coordinator;
use raftsman_master_problems::ProblemMonitor;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The rotations of the cluster's keys. Requests start them, and background tasks follow them.
pub struct KeyRotations {
    pub ca: Arc<CaRotation>,
    pub token_keys: Arc<TokenKeyRotation>,
}

impl KeyRotations {
    pub fn new(master: &Master, member_status: Arc<MemberStatus>) -> Self {
        let certificates = &master.certificates;
        let ca = CaRotation::new(certificates.clone(), master.peers.clone(), master.member_id, master.api.clone());
        let token_keys = TokenKeyRotation::new(certificates.clone(), member_status);

        Self { ca: Arc::new(ca), token_keys: Arc::new(token_keys) }
    }
}

/// Builds a server for each listener, and another after a panic or when this master takes the virtual IP.
pub struct ServerFactory {
    api: Arc<Api>,
    tls: ServerTls,
    nodes: Arc<NodeClients>,
    operations: Arc<MasterOperations>,
    address: String,
    backup: BackupSource,
}

impl ServerFactory {
    /// Builds one server at once, so that an unusable certificate fails start-up.
    pub fn new(
        master: &Master,
        rotations: &KeyRotations,
        member_status: Arc<MemberStatus>,
        problems: Arc<ProblemMonitor>,
    ) -> Result<Self, MasterError> {
        let factory = Self {
            api: master.api.clone(),
            tls: master.certificates.server_tls.clone(),
            nodes: master.nodes.clone(),
            operations: Arc::new(operations(master, rotations, member_status, problems)),
            address: SocketAddr::new(master.config.address, master.config.ports.api).to_string(),
            backup: master.backup_source(),
        };

        factory.build().map_err(MasterError::ApiServer)?;
        Ok(factory)
    }

    pub fn build(&self) -> Result<Server, ServerError> {
        let Self { api, tls, nodes, operations, address, backup } = self;
        Server::new(api.clone(), tls, nodes.clone(), operations.clone(), address.as_str(), Some(backup.clone()))
    }

    /// Serves each listener until `shutdown` fires.
    pub fn spawn_servers(
        self: &Arc<Self>,
        listeners: Vec<TcpListener>,
        shutdown: &CancellationToken,
    ) -> JoinSet<Result<(), ServerError>> {
        let mut servers = JoinSet::new();
        for listener in listeners {
            servers.spawn_boxed(self.clone().serve(listener, shutdown.clone()));
        }
        servers
    }

    async fn serve(self: Arc<Self>, listener: TcpListener, shutdown: CancellationToken) -> Result<(), ServerError> {
        let address = listener.local_addr()?;
        let mut first = Some(listener);

        let start = || {
            let listener = first.take();
            let server = self.build();
            let shutdown = shutdown.clone();
            async move {
                let listener = match listener {
                    Some(listener) => listener,
                    None => TcpListener::bind(address).await?,
                };
                server?.run(listener, shutdown).await
            }
        };

        restart_on_panic("api-server", start).await
    }
}

fn operations(
    master: &Master,
    rotations: &KeyRotations,
    member_status: Arc<MemberStatus>,
    problems: Arc<ProblemMonitor>,
) -> MasterOperations {
    let forwarder = ChangeForwarder { store: master.store.clone(), peers: master.peers.clone() };
    let members = MemberOperations {
        joins: JoinHandler { api: master.api.clone(), forwarder, member_status, config: master.config.clone() },
        certificates: master.certificates.clone(),
        token_keys: rotations.token_keys.clone(),
        ca_rotation: rotations.ca.clone(),
    };

    MasterOperations {
        stop: is_service(&master.config).then(|| master.shutdown.clone()),
        members: Some(members),
        support: Some(master.support.clone()),
        log_search: search_coordinator(&master.config, &master.credentials, &master.store, &master.nodes),
        federation: Some(master.federation.clone()),
        volume_backups: Some(master.volume_backups.clone()),
        problems: Some(problems),
    }
}

/// Whether systemd started the host's main process itself and so restarts it on exit (`$SYSTEMD_EXEC_PID` in systemd.exec).
fn is_service(config: &HostConfig) -> bool {
    let is_child_of_agent = config.has_role(Role::Node);
    let main_pid = if is_child_of_agent { std::os::unix::process::parent_id() } else { std::process::id() };

    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == main_pid.to_string())
}

//! Starts a master: opens the store, serves the API, peers and nodes, and runs the leader tasks.

use crate::leader_service::LeaderService;
use crate::leader_tasks::LeaderTasks;
use crate::operations::MasterOperations;
use crate::tiebreaker::release_unused_code;
use crate::{MasterError, Pems, ScheduledBackups, level};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{
    ApiConfig, Auditor, BackupSource, ConnectedClients, HttpWebhookClient, NodeClients, Server, ServerError,
};
use raftsman_config::{HostConfig, MasterAddress, RaftProfile};
use raftsman_controller::{EventRecorder, SystemClock};
use raftsman_logs::host::HostLogs;
use raftsman_master_admin::{
    CaRotation, Certificates, ChangeForwarder, JoinHandler, MemberOperations, MemberStatus, MembershipService,
    SupportOperations, TokenKeyRotation, fetch_keys,
};
use raftsman_master_base::{DiskKeys, LeaderStatus, Peers};
use raftsman_master_federation::Federation;
use raftsman_master_leader::{ApiExecutor, ReadyClient, Scheduling, StoreViews};
use raftsman_master_network::{HostNetwork, vip};
use raftsman_master_nodes::{
    HeartbeatRelay, LeaderMemory, LineageCheck, MastersService, NodeRedirects, NodeStreams, Router, TunnelBroker,
    TunnelService,
};
use raftsman_master_quota::{Limits, Monitor, QuotaStore, Reserve};
use raftsman_network::ControlPlaneVip;
use raftsman_pki::{HostCredentials, PkiDirectory};
use raftsman_proto::v1::leader_server::LeaderServer;
use raftsman_proto::v1::masters_server::MastersServer;
use raftsman_proto::v1::membership_server::MembershipServer;
use raftsman_proto::v1::support_server::SupportServer;
use raftsman_proto::v1::tunnels_server::TunnelsServer;
use raftsman_state::level::LEVEL;
use raftsman_state::store::{Store as _, StoreError};
use raftsman_store::{EncryptionConfig, MemberAddress, PeersFile, Profile, RaftStore, StoreConfig};
use raftsman_util::panic_guard;
use raftsman_util::task::SpawnBoxed;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The nodes of a failed master connect at once, and each dropped SYN costs one of them a second.
const PEER_PORT_BACKLOG: i32 = 4096;

/// Runs this host's master until `shutdown` fires. It then transfers leadership and the virtual IP, finishes requests
/// in flight, and stops the store last. Calls `on_started` once the store is open and the ports are served, with or
/// without a quorum.
///
/// # Errors
/// The error that prevented startup or stopped the master.
pub fn run(
    config: HostConfig,
    logs: HostLogs,
    shutdown: CancellationToken,
    on_started: Box<dyn FnOnce()>,
) -> LocalBoxFuture<'static, Result<(), MasterError>> {
    Box::pin(serve(config, logs, shutdown, on_started))
}

async fn serve(
    config: HostConfig,
    logs: HostLogs,
    shutdown: CancellationToken,
    on_started: Box<dyn FnOnce()>,
) -> Result<(), MasterError> {
    let me = own_master(&config)?;
    let pki = PkiDirectory::open(&config.pki)?;
    let credentials = pki.credentials().clone();

    let api_listener = listen(config.address, config.ports.api).await?;
    let loopback = match listen(IpAddr::from([127, 0, 0, 1]), config.ports.api).await {
        _ if config.address.is_unspecified() || config.address.is_loopback() => None,
        listener => listener.ok(), // `kubernetes.default` from the host itself; another cluster's master may hold it.
    };

    let peer_listener = listen(config.address, config.ports.peer).await?;
    raftsman_sys::cap_tcp_rto(peer_listener.as_fd());
    if let Err(error) = socket2::SockRef::from(&peer_listener).listen(PEER_PORT_BACKLOG) {
        tracing::warn!(%error, "failed to enlarge the peer port's accept queue");
    }
    let vip_binding = bind_vip(&config)?;

    let mut settings = StoreConfig {
        set_thread_priority: raftsman_sys::set_thread_realtime,
        ..store_config(&config, &me, credentials.clone())?
    };
    if let Some((_, vip_listener)) = &vip_binding {
        settings.leader_transfer_hook = vip_listener.clone();
    }

    let directory = settings.data_dir.clone();
    let limits = Limits::detect(&directory, config.store_quota.map(|quota| quota.0));
    limits.apply(&mut settings);
    Reserve::new(&directory, limits).release_if_needed();

    let store = RaftStore::open(settings).await.map_err(|e| open_error(&e, &config))?;
    let quota = Arc::new(QuotaStore::new(store.clone(), limits.quota));
    let monitor = Monitor { store: store.clone(), quota: quota.clone(), member: me.id, limits, directory };

    let task_status = Arc::new(LeaderStatus::default());
    let settings = ApiConfig::from_network(&config.network, &config.ports, config.timing.default_toleration_seconds);
    let certificates = Arc::new(Certificates::new(&config, pki, store.clone(), store.members()));

    let nodes = NodeClients::new(credentials.clone()).with_front_proxy_identity(certificates.front_proxy.clone());
    let router = Arc::new(Router::default());
    let tunnels = Arc::new(TunnelBroker::new(me.id, &credentials, store.members(), store.clone(), router.clone()));
    let nodes = Arc::new(nodes.with_tunnels(tunnels.clone()));

    let webhooks = HttpWebhookClient { store: store.clone(), nodes: nodes.clone(), node_port: settings.node_port };
    let extender_client =
        HttpWebhookClient { store: store.clone(), nodes: nodes.clone(), node_port: settings.node_port };
    let scheduling = Arc::new(Scheduling::new(config.scheduler.as_ref(), extender_client).map_err(|error| {
        if error.is_permanent() {
            MasterError::Config(error.to_string())
        } else {
            MasterError::Server(error.to_string())
        }
    })?);

    let authentication = config.authentication.clone().unwrap_or_default();
    let audit = config.audit.as_ref().map(Auditor::open).transpose().map_err(MasterError::Server)?;
    let token_key = Some(config.pki.dir.join("sa.key"));
    let settings = ApiConfig {
        token_key,
        authentication,
        audit: audit.clone(),
        tenants_by_default: config.tenants_by_default,
        ..settings
    };
    let api = Api::with_webhook_client(quota.clone(), settings, Arc::new(webhooks));

    let deadline = Duration::from_secs(config.timing.fencing_deadline_seconds.into());
    let memory = Arc::new(LeaderMemory::new(deadline, config.timing.node_grace_period()));
    let heartbeats = HeartbeatRelay::start(&credentials, memory.clone(), store.clone(), store.members())
        .map_err(|error| MasterError::Server(format!("failed to start the heartbeat relay thread: {error}")))?;

    let peers = Arc::new(Peers::new(&credentials, store.members()));
    let backups = ScheduledBackups::new(&config, backup_source(&config), store.clone(), limits, task_status.clone());
    let lineage = Arc::new(LineageCheck::new(store.clone()));
    let member_status = Arc::new(MemberStatus {
        lineage: lineage.clone(),
        store: store.clone(),
        peers: peers.clone(),
        credentials: credentials.clone(),
        api: api.clone(),
        problems: certificates.problems.clone(),
        pki: config.pki.dir.clone(),
        data_dir: monitor.directory.clone(),
        quota,
        leader_status: task_status.clone(),
        backups: backups.status(),
        logs: logs.clone(),
    });

    let mut isolation_warnings = JoinSet::new();
    let warn = {
        let member_status = member_status.clone();
        move || raftsman_master_admin::warn_while_isolated(member_status.clone())
    };
    isolation_warnings.spawn_boxed(async { panic_guard::restart_on_panic("isolation-warnings", warn).await });

    let mut routing = JoinSet::new();
    let route = {
        let router = router.clone();
        let store = store.clone();
        async move { panic_guard::restart_on_panic("node-router", || router.follow(&*store)).await }
    };
    routing.spawn_boxed(route);

    let writer = Arc::new(ApiExecutor::new(api.clone(), None));
    let recorder = EventRecorder::new(Arc::new(StoreViews(store.clone())), writer, Arc::new(SystemClock::new()));
    let streams = Arc::new(NodeStreams {
        api: api.clone(),
        relay: heartbeats.relay.clone(),
        recorder: Arc::new(recorder),
        router: router.clone(),
        nodes: nodes.clone(),
        tunnels: tunnels.clone(),
        cluster_id: config.cluster_id.clone(),
        masters: store.members(),
        lineage,
        redirects: config.tiebreaker.then(NodeRedirects::default),
        shutdown: shutdown.child_token(),
        runtime: tokio::runtime::Handle::current(),
    });

    let vip_clients = ConnectedClients::default();
    let released = CancellationToken::new();
    let leader = LeaderService {
        memory: memory.clone(),
        store: store.clone(),
        clients: vip_clients.clone(),
        shutdown: released.child_token(),
    };

    let support = Arc::new(SupportOperations {
        config: config.clone(),
        store: store.clone(),
        peers: peers.clone(),
        nodes: nodes.clone(),
    });

    let services = tonic::service::Routes::default()
        .add_service(SupportServer::from_arc(support.clone()))
        .add_service(TunnelsServer::new(TunnelService(tunnels)))
        .add_service(LeaderServer::new(leader))
        .add_service(MembershipServer::new(MembershipService(member_status.clone(), certificates.clone())))
        .add_service(MastersServer::new(MastersService(streams)).max_encoding_message_size(16 << 20));
    let services = raftsman_master_logs::add_services(services, &config, &logs, store.clone());

    let is_large_cluster = {
        let memory = memory.clone();
        let api = api.clone();
        move || memory.is_scaled(&api.store().view())
    };
    let mut peer_port = store
        .serve_peers(peer_listener, &credentials, services, is_large_cluster)
        .map_err(|e| MasterError::Server(format!("failed to serve the peer port: {e}")))?;

    let ready = ReadyClient::new(&credentials).map_err(|error| MasterError::Server(format!("ca.crt: {error}")))?;
    let mut keys = JoinSet::new();
    let fetch = {
        let pki = config.pki.clone();
        let id = me.id;
        let peers = peers.clone();
        let members = store.members();
        move || fetch_keys(pki.clone(), id, peers.clone(), members.clone())
    };
    keys.spawn_boxed(async { panic_guard::restart_on_panic("cluster-keys", fetch).await });

    let federation =
        Arc::new(Federation::new(api.clone(), &config, credentials.clone(), store.members(), task_status.clone()));
    let leader_tasks = LeaderTasks {
        federation: federation.clone(),
        api: api.clone(),
        nodes: nodes.clone(),
        memory,
        router,
        config: config.clone(),
        credentials: credentials.clone(),
        members: store.members(),
        ready,
        scheduling,
        status: task_status,
    };

    let mut leading = JoinSet::new();
    let leader_tasks = {
        let leader_tasks = Arc::new(leader_tasks);
        let shutdown = shutdown.child_token();
        move || leader_tasks.clone().run(shutdown.clone())
    };
    leading.spawn_boxed(async { panic_guard::restart_on_panic("leadership", leader_tasks).await });

    let tls = certificates.server_tls.clone();
    let ca_rotation = Arc::new(CaRotation::new(certificates.clone(), peers.clone(), me.id, api.clone()));
    let forwarder = ChangeForwarder { store: store.clone(), peers };
    let token_keys = Arc::new(TokenKeyRotation::new(certificates.clone(), member_status.clone()));
    let gate = JoinHandler { api: api.clone(), forwarder, member_status, config: config.clone() };

    let stop = is_service(&config).then(|| shutdown.clone());
    let members = Some(MemberOperations(gate, certificates.clone(), token_keys.clone(), ca_rotation.clone()));
    let log_search = raftsman_master_logs::search_coordinator(&config, &credentials, &store, &nodes);
    let operations =
        Arc::new(MasterOperations { stop, members, support: Some(support), log_search, federation: Some(federation) });
    let backup = backup_source(&config);

    let mut servers = JoinSet::new();
    let address = SocketAddr::new(config.address, config.ports.api).to_string();
    let server = {
        let api = api.clone();
        move || Server::new(api.clone(), &tls, nodes.clone(), operations.clone(), &*address, Some(backup.clone()))
    };
    server().map_err(|e| MasterError::Server(e.to_string()))?;
    let server = Arc::new(server);

    let serving = CancellationToken::new();
    for listener in std::iter::once(api_listener).chain(loopback) {
        servers.spawn_boxed(serve_api(listener, server.clone(), serving.clone()));
    }

    let mut vip_holder = JoinSet::new();
    let mut conn_sync_task = JoinSet::new();
    if let Some((vip, vip_listener)) = vip_binding {
        let address =
            ControlPlaneVip::new(SocketAddr::new(vip, config.ports.api), config.address, raftsman_sys::send_frame)
                .await;
        let address = Arc::new(address.map_err(|e| MasterError::Config(e.to_string()))?);

        // Separate channels, so that a broken stream does not fail requests to members.
        let peers = Peers::new(&credentials, store.members());
        let conn_sync = vip::conn_sync::ClientTracker {
            member_id: me.id,
            server: SocketAddr::new(vip, config.ports.api),
            address: address.clone(),
            watch_member: Arc::new(move |member| vip::conn_sync::remote_clients(&peers, member)),
            leadership: store.leadership(),
        };
        conn_sync_task.spawn_boxed(async move {
            panic_guard::restart_on_panic("virtual-address-witness", || conn_sync.clone().run()).await
        });

        let serve: vip::ServeFn = Arc::new(move |listener, closing| {
            let server = server().map_err(std::io::Error::other)?.with_client_registry(vip_clients.clone());
            Ok(vip::Server {
                connections: server.drain_tracker(),
                running: server.run(listener, closing).map(drop).boxed(),
            })
        });

        let hold = {
            let store = store.clone();
            let released = released.clone();
            move || {
                vip::hold_while_leader(
                    store.clone(),
                    address.clone(),
                    vip_listener.clone(),
                    serve.clone(),
                    released.clone(),
                )
            }
        };
        vip_holder.spawn_boxed(async { panic_guard::restart_on_panic("virtual-address", hold).await });
    }

    tracing::info!(master = me.name, id = me.id, address = %config.address, "serving");
    on_started();

    let backup_tasks = backups.spawn();
    let log_tasks = raftsman_master_logs::spawn(&config, &logs, &store, me.id, &credentials);
    let host_network = HostNetwork { config: &config, store: &*store, member: me.id, members: store.members() };
    let mut ended = store.ended();

    let failed = tokio::select! {
        biased; // Tasks that end because of a shutdown or a store failure are not the cause.
        () = shutdown.cancelled() => None,
        Ok(error) = ended.wait_for(Option::is_some) => error.as_ref().map(|error| format!("the store stopped: {error}")),
        Some(ended) = servers.join_next() => Some(format!("the API server stopped: {ended:?}")),
        Some(ended) = leading.join_next() => Some(format!("the leader tasks stopped: {ended:?}")),
        // This task ends normally once it has the keys.
        Some(Err(error)) = keys.join_next() => Some(format!("failed to fetch the cluster's keys: {error}")),
        () = heartbeats.relay.stopped() => Some("the node heartbeat relay stopped".to_owned()),
        Some(ended) = vip_holder.join_next() => Some(format!("the virtual IP task stopped: {ended:?}")),
        reason = peer_port.ended() => Some(format!("the peer server stopped: {reason}")),
        never = panic_guard::restart_on_panic("certificates", || certificates.maintain()) => match never {},
        never = panic_guard::restart_on_panic("ca-rotation", || ca_rotation.maintain()) => match never {},
        never = panic_guard::restart_on_panic("token-keys", || token_keys.maintain()) => match never {},
        never = panic_guard::restart_on_panic("store-quota", || monitor.run()) => match never {},
        never = panic_guard::restart_on_panic("host-network", || host_network.run()) => match never {},
        never = release_unused_code(config.tiebreaker, store.leadership()) => match never {},
        reason = panic_guard::restart_on_panic("cluster-level", || level::run(store.clone(), me.id, own_level(&config))) => Some(reason),
    };

    shutdown.cancel();
    drop(backup_tasks);
    drop(isolation_warnings);
    store.transfer_leadership().await;
    while leading.join_next().await.is_some() {}
    released.cancel();
    while vip_holder.join_next().await.is_some() {}
    serving.cancel();
    while servers.join_next().await.is_some() {}

    if let Some(audit) = audit {
        audit.flush().await;
    }
    drop(log_tasks);
    store.shutdown().await;
    peer_port.stop().await; // Peers were served until the leadership was handed over.
    drop(heartbeats);

    match failed {
        Some(reason) => Err(MasterError::Server(reason)),
        None => Ok(()),
    }
}

/// Serves the API on a listener until `serving` is cancelled.
async fn serve_api(
    listener: TcpListener,
    server: Arc<impl Fn() -> Result<Server, ServerError> + Send + Sync + 'static>,
    serving: CancellationToken,
) -> Result<(), ServerError> {
    let address = listener.local_addr()?;
    let mut first = Some(listener);

    let start = || {
        let listener = first.take();
        let server = server();
        let serving = serving.clone();
        async move {
            let listener = match listener {
                Some(listener) => listener,
                None => TcpListener::bind(address).await?,
            };
            server?.run(listener, serving).await
        }
    };

    panic_guard::restart_on_panic("api-server", start).await
}

/// The virtual IP and its listener; `None` if there is none or this host listens on all addresses.
fn bind_vip(config: &HostConfig) -> Result<Option<(IpAddr, Arc<vip::VipListener>)>, MasterError> {
    let Some(vip) = config.vip.filter(|_| !config.address.is_unspecified()) else {
        return Ok(None);
    };
    let address = SocketAddr::new(vip, config.ports.api);
    let listener = vip::SynGate::listen(address)
        .map_err(|e| MasterError::Listen { address: address.to_string(), reason: e.to_string() })?;
    Ok(Some((vip, Arc::new(vip::VipListener::new(listener)))))
}

/// Whether systemd started the host's main process itself and so restarts it on exit (`$SYSTEMD_EXEC_PID` in systemd.exec).
fn is_service(config: &HostConfig) -> bool {
    let is_child_of_agent = config.has_role(raftsman_config::Role::Node);
    let main_pid = if is_child_of_agent { std::os::unix::process::parent_id() } else { std::process::id() };

    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == main_pid.to_string())
}

async fn listen(ip: IpAddr, port: u16) -> Result<TcpListener, MasterError> {
    let address = SocketAddr::new(ip, port);
    TcpListener::bind(address)
        .await
        .map_err(|e| MasterError::Listen { address: address.to_string(), reason: e.to_string() })
}

/// The binary's level, capped by `levelAtMost`.
fn own_level(config: &HostConfig) -> u32 {
    config.level_at_most.map_or(LEVEL, |max_level| LEVEL.min(max_level))
}

fn open_error(error: &StoreError, config: &HostConfig) -> MasterError {
    match (error, config.level_at_most) {
        (StoreError::TooOld { required, .. }, Some(max_level)) if *required <= LEVEL => MasterError::Config(format!(
            "this binary is held at level {max_level} (`levelAtMost` in its configuration, --level-at-most or RAFTSMAN_LEVEL_AT_MOST), below the cluster's level, {required}, which cannot be lowered: remove the setting"
        )),
        _ => MasterError::Store(error.to_string()),
    }
}

fn own_master(config: &HostConfig) -> Result<MasterAddress, MasterError> {
    let own = config.own_master().cloned();
    own.ok_or_else(|| MasterError::Config("this host is not listed as a master".into()))
}

/// The settings of this host's store.
pub(crate) fn own_store(config: &HostConfig, pems: &Pems) -> Result<StoreConfig, MasterError> {
    store_config(config, &own_master(config)?, pems.clone().into())
}

fn backup_source(config: &HostConfig) -> BackupSource {
    BackupSource {
        cluster: config.cluster.clone(),
        cluster_id: config.cluster_id.clone(),
        master: config.name.clone(),
        network: serde_json::json!(config.network).to_string(),
        pki: config.pki.dir.clone(),
    }
}

fn store_config(config: &HostConfig, me: &MasterAddress, tls: HostCredentials) -> Result<StoreConfig, MasterError> {
    let members = config
        .masters
        .iter()
        .map(|m| MemberAddress {
            id: m.id,
            name: m.name.clone(),
            address: SocketAddr::new(m.address, config.ports.peer),
        })
        .collect();

    let mut store = StoreConfig::new(&config.cluster_id, me.id, members, config.data_dir.join("store"), tls);
    store.joined = config.joined;
    if config.tiebreaker {
        store.make_tiebreaker();
    }

    // Kept in the PKI directory, so that it survives the loss of `store`.
    store.peers_file = Some(PeersFile::open(&config.pki.dir).map_err(|error| MasterError::Store(error.to_string()))?);
    store.profile = match config.timing.raft {
        RaftProfile::Lan => Profile::Lan,
        RaftProfile::Wan => Profile::Wan,
    };
    store.lease_reads = config.timing.lease_reads;
    store.level = own_level(config);
    store.encryption = Some(EncryptionConfig {
        keys: Arc::new(DiskKeys::from_config(config)),
        resources: raftsman_master_base::encrypted::resources(&config.encryption),
    });

    Ok(store)
}

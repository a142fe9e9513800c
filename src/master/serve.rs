//! Opens the store and serves: the API, peers and nodes, the leader's duties.

use crate::disk_keys::DiskKeys;
use crate::duties::{ApiExecutor, Duties, DutyStatus, ReadyClient, Scheduling, StoreViews};
use crate::members::{Changer, Facts, Gate, MemberOperations, MembershipService, fetch_keys};
use crate::nodes::{LeaderMemory, LeaderService, MastersService, NodeStreams, Router, Signs};
use crate::operations::MasterOperations;
use crate::peers::Peers;
use crate::quota::{Limits, Monitor, QuotaStore, Reserve};
use crate::{MasterError, Pems, ScheduledBackups, level, vip};
use futures::FutureExt as _;
use raftsman_api::config::{HostConfig, MasterAddress, RaftProfile, Role};
use raftsman_apiserver::write::Api;
use raftsman_apiserver::{
    ApiConfig, Auditor, BackupSource, Clients, NodeClients, NodeTls, Server, ServerError, TlsPems, Webhooks,
};
use raftsman_controllers::{Scribe, SystemClock, panics};
use raftsman_network::LinkAddress;
use raftsman_network::border::SendFrame;
use raftsman_pki::Authority;
use raftsman_proto::v1::leader_server::LeaderServer;
use raftsman_proto::v1::masters_server::MastersServer;
use raftsman_proto::v1::membership_server::MembershipServer;
use raftsman_state::level::LEVEL;
use raftsman_store::border::{Store as _, StoreError};
use raftsman_store::{MemberAddress, PeerTls, Profile, RaftStore, Register, Sealing, StoreConfig};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Runs this host's master until `shutdown` fires: leadership is handed over, and the virtual address with it, answers under way
/// are finished, and last the store stops. `send` announces the virtual address, `urgent` is the store's
/// ([`StoreConfig::urgent`]), and `prepare_socket` is given the sockets between this master and other hosts of the cluster.
///
/// # Errors
/// What keeps it from running, or ended it.
pub async fn run(
    config: HostConfig,
    shutdown: CancellationToken,
    send: SendFrame,
    urgent: fn(i32, bool),
    prepare_socket: fn(BorrowedFd<'_>),
) -> Result<(), MasterError> {
    let me = own_master(&config)?;
    let pems = Pems::read(&config.pki)?;
    let api_listener = listen(config.address, config.ports.api).await?;
    let loopback = match listen(IpAddr::from([127, 0, 0, 1]), config.ports.api).await {
        _ if config.address.is_unspecified() || config.address.is_loopback() => None,
        listener => listener.ok(), // `kubernetes.default` from the host itself; another cluster's master may hold it.
    };
    let peer_listener = listen(config.address, config.ports.peer).await?;
    prepare_socket(peer_listener.as_fd());
    let virtual_door = virtual_door(&config)?;

    let mut settings = StoreConfig { urgent, prepare_socket, ..store_config(&config, &me, &pems)? };
    if let Some((_, door)) = &virtual_door {
        settings.farewell = door.clone();
    }
    let directory = settings.data_dir.clone();
    let limits = Limits::of_this_machine(&directory, config.store_quota.map(|quota| quota.0));
    limits.apply(&mut settings);
    Reserve::new(&directory, limits).release_if_needed();
    let store = RaftStore::open(settings).await.map_err(|e| not_opened(&e, &config))?;
    let quota = Arc::new(QuotaStore::new(store.clone(), limits.quota));
    let monitor = Monitor { store: store.clone(), quota: quota.clone(), member: me.id, limits, directory };
    let duty_status = Arc::new(DutyStatus::default());
    let settings = ApiConfig::from_network(&config.network, &config.ports, config.timing.default_toleration_seconds);
    let node_tls =
        NodeTls { ca: pems.ca.clone().into(), certificate: pems.cert.clone().into(), key: pems.key.clone().into() };
    let speaker = speaker(&config, &node_tls);
    let nodes = Arc::new(NodeClients::new(node_tls).speaking_by(speaker));
    let webhooks = Webhooks { store: store.clone(), nodes: nodes.clone(), node_port: settings.node_port };
    let asked = Webhooks { store: store.clone(), nodes: nodes.clone(), node_port: settings.node_port };
    let scheduling = Arc::new(Scheduling::new(config.scheduler.as_ref(), asked)?);
    let authentication = config.authentication.clone().unwrap_or_default();
    let audit = config.audit.as_ref().map(Auditor::open).transpose().map_err(MasterError::Config)?;
    let token_key = Some(config.pki.dir.join("sa.key"));
    let settings = ApiConfig { token_key, authentication, audit: audit.clone(), ..settings };
    let api = Api::asking(quota.clone(), settings, Arc::new(webhooks));

    let deadline = Duration::from_secs(config.timing.fencing_deadline_seconds.into());
    let memory = Arc::new(LeaderMemory::new(deadline));
    let signs = Signs::start(&pems, memory.clone(), store.clone(), store.members())?;
    let peers = Arc::new(Peers::new(&pems, store.members()));
    let facts = Arc::new(Facts {
        store: store.clone(),
        peers: peers.clone(),
        pems: pems.clone(),
        pki: config.pki.dir.clone(),
        data_dir: monitor.directory.clone(),
        quota,
        duties: duty_status.clone(),
    });
    let router = Arc::new(Router::default());
    let mut routing = JoinSet::new();
    let route = {
        let (router, store) = (router.clone(), store.clone());
        async move { panics::keep("node-router", || router.follow(&*store)).await }
    };
    routing.spawn(route);
    let writer = Arc::new(ApiExecutor::new(api.clone(), None));
    let scribe = Scribe::new(Arc::new(StoreViews(store.clone())), writer, Arc::new(SystemClock::new()));
    let streams = Arc::new(NodeStreams {
        api: api.clone(),
        relay: signs.relay.clone(),
        scribe: Arc::new(scribe),
        router: router.clone(),
        cluster_id: config.cluster_id.clone(),
        masters: store.members(),
        shutdown: shutdown.child_token(),
        work: tokio::runtime::Handle::current(),
    });
    let (vip_clients, released) = (Clients::default(), CancellationToken::new());
    let leader = LeaderService {
        memory: memory.clone(),
        store: store.clone(),
        clients: vip_clients.clone(),
        shutdown: released.child_token(),
    };
    let services = tonic::service::Routes::default()
        .add_service(LeaderServer::new(leader))
        .add_service(MembershipServer::new(MembershipService(facts.clone())))
        .add_service(MastersServer::new(MastersService(streams)).max_encoding_message_size(16 << 20));
    let mut peer_port = store
        .serve_peers(peer_listener, &peer_tls(&pems), services)
        .map_err(|e| MasterError::Server(format!("the peer port: {e}")))?;
    let ready = ReadyClient::new(&pems)?;
    let mut keys = JoinSet::new();
    let fetch = {
        let (pki, id, peers, members) = (config.pki.clone(), me.id, peers.clone(), store.members());
        move || fetch_keys(pki.clone(), id, peers.clone(), members.clone())
    };
    keys.spawn(async { panics::keep("cluster-keys", fetch).await });
    let duties = Duties {
        api: api.clone(),
        nodes: nodes.clone(),
        memory,
        config: config.clone(),
        ca: pems.ca.clone(),
        members: store.members(),
        ready,
        scheduling,
        status: duty_status,
        backups: config.backup.clone().map(|backup| ScheduledBackups::new(backup, backup_source(&config))),
    };
    let mut leading = JoinSet::new();
    let duties = {
        let (duties, shutdown) = (Arc::new(duties), shutdown.child_token());
        move || duties.clone().run(shutdown.clone())
    };
    leading.spawn(async { panics::keep("leadership", duties).await });

    let tls =
        TlsPems { ca: pems.ca.clone().into(), certificate: pems.cert.clone().into(), key: pems.key.clone().into() };
    let changer = Changer { store: store.clone(), peers };
    let gate = Gate { api: api.clone(), changer, facts, config: config.clone() };
    let stop = is_service().then(|| shutdown.clone());
    let members = Some(MemberOperations(gate));
    let operations = Arc::new(MasterOperations { stop, members });
    let backup = backup_source(&config);
    let mut servers = JoinSet::new();
    let address = SocketAddr::new(config.address, config.ports.api).to_string();
    let server = {
        let api = api.clone();
        move || Server::new(api.clone(), &tls, nodes.clone(), operations.clone(), &*address, Some(backup.clone()))
    };
    server().map_err(|e| MasterError::Server(e.to_string()))?;
    let (server, serving) = (Arc::new(server), CancellationToken::new());
    for listener in std::iter::once(api_listener).chain(loopback) {
        servers.spawn(serve_api(listener, server.clone(), serving.clone()));
    }
    let (mut carried, mut witnessing) = (JoinSet::new(), JoinSet::new());
    if let Some((vip, door)) = virtual_door {
        let address = LinkAddress::new(SocketAddr::new(vip, config.ports.api), config.address, send).await;
        let address = Arc::new(address.map_err(|e| MasterError::Config(e.to_string()))?);
        // Channels of its own: a stream that breaks is not to take members' requests with it.
        let peers = Peers::new(&pems, store.members());
        let witness = vip::witness::Witness {
            me: me.id,
            server: SocketAddr::new(vip, config.ports.api),
            address: address.clone(),
            ask: Arc::new(move |member| vip::witness::ask(&peers, member)),
            leadership: store.leadership(),
        };
        witnessing.spawn(async move { panics::keep("virtual-address-witness", || witness.clone().run()).await });
        let serve: vip::Serve = Arc::new(move |listener, closing| {
            let server = server().map_err(std::io::Error::other)?.listing_in(vip_clients.clone());
            Ok(vip::Server { awaited: server.awaited(), running: server.run(listener, closing).map(drop).boxed() })
        });
        let carry = {
            let (store, released) = (store.clone(), released.clone());
            move || vip::carry(store.clone(), address.clone(), door.clone(), serve.clone(), released.clone())
        };
        carried.spawn(async { panics::keep("virtual-address", carry).await });
    }
    tracing::info!(master = me.name, id = me.id, address = %config.address, "serving");

    let mut ended = store.ended();
    let failed = tokio::select! {
        biased; // What was told to end, or ended with the store, is not the reason.
        () = shutdown.cancelled() => None,
        Ok(error) = ended.wait_for(Option::is_some) => error.as_ref().map(|error| format!("the store ended: {error}")),
        Some(ended) = servers.join_next() => Some(format!("the API server ended: {ended:?}")),
        Some(ended) = leading.join_next() => Some(format!("the leader's duties ended: {ended:?}")),
        // It ends by itself when it has them.
        Some(Err(error)) = keys.join_next() => Some(format!("fetching the cluster's keys ended: {error}")),
        () = signs.relay.ended() => Some("the relay of nodes' signs of life ended".to_owned()),
        Some(ended) = carried.join_next() => Some(format!("the virtual address is carried no more: {ended:?}")),
        reason = peer_port.ended() => Some(format!("the peer port is served no more: {reason}")),
        never = panics::keep("store-quota", || monitor.run()) => match never {},
        reason = panics::keep("cluster-level", || level::follow(store.clone(), me.id, own_level(&config))) => Some(reason),
    };
    shutdown.cancel();
    store.hand_over().await;
    while leading.join_next().await.is_some() {}
    released.cancel();
    while carried.join_next().await.is_some() {}
    serving.cancel();
    while servers.join_next().await.is_some() {}
    if let Some(audit) = audit {
        audit.flush().await;
    }
    store.shutdown().await;
    peer_port.stop().await; // Peers were served until the leadership was handed over.
    drop(signs);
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
    let begin = || {
        let (listener, server, serving) = (first.take(), server(), serving.clone());
        async move {
            let listener = match listener {
                Some(listener) => listener,
                None => TcpListener::bind(address).await?,
            };
            server?.run(listener, serving).await
        }
    };
    panics::keep("api-server", begin).await
}

/// The virtual address and its door, unless this host listens on all its addresses anyway.
fn virtual_door(config: &HostConfig) -> Result<Option<(IpAddr, Arc<vip::Door>)>, MasterError> {
    let Some(vip) = config.vip.filter(|_| !config.address.is_unspecified()) else {
        return Ok(None);
    };
    let address = SocketAddr::new(vip, config.ports.api);
    let gate = vip::Gate::listen(address)
        .map_err(|e| MasterError::Listen { address: address.to_string(), reason: e.to_string() })?;
    Ok(Some((vip, Arc::new(vip::Door::new(gate)))))
}

/// systemd has started this very process, and starts it again when it ends (systemd.exec, `$SYSTEMD_EXEC_PID`).
fn is_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string())
}

async fn listen(ip: IpAddr, port: u16) -> Result<TcpListener, MasterError> {
    let address = SocketAddr::new(ip, port);
    TcpListener::bind(address)
        .await
        .map_err(|e| MasterError::Listen { address: address.to_string(), reason: e.to_string() })
}

/// What this host does of what its program can.
fn own_level(config: &HostConfig) -> u32 {
    config.level_at_most.map_or(LEVEL, |most| LEVEL.min(most))
}

/// Why the store does not open.
fn not_opened(error: &StoreError, config: &HostConfig) -> MasterError {
    match (error, config.level_at_most) {
        (StoreError::TooOld { needed, .. }, Some(most)) if *needed <= LEVEL => MasterError::Config(format!(
            "this program is held at level {most} (`levelAtMost` in its configuration, --level-at-most or \
             RAFTSMAN_LEVEL_AT_MOST), less than the cluster's level, {needed}, which never falls: take the hold out"
        )),
        _ => MasterError::Store(error.to_string()),
    }
}

fn peer_tls(pems: &Pems) -> PeerTls {
    PeerTls { ca: pems.ca.clone(), certificate: pems.cert.clone(), key: pems.key.clone() }
}

fn own_master(config: &HostConfig) -> Result<MasterAddress, MasterError> {
    let own = config.own_master().cloned();
    own.ok_or_else(|| MasterError::Config("this host is not listed as a master".into()))
}

/// The settings of this host's store.
pub(crate) fn own_store(config: &HostConfig, pems: &Pems) -> Result<StoreConfig, MasterError> {
    store_config(config, &own_master(config)?, pems)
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

fn store_config(config: &HostConfig, me: &MasterAddress, pems: &Pems) -> Result<StoreConfig, MasterError> {
    let members = config
        .masters
        .iter()
        .map(|m| MemberAddress {
            id: m.id,
            name: m.name.clone(),
            address: SocketAddr::new(m.address, config.ports.peer),
        })
        .collect();
    let mut store = StoreConfig::new(&config.cluster_id, me.id, members, config.data_dir.join("store"), peer_tls(pems));
    store.joined = config.joined;
    // Who loses or empties `store` has it still.
    store.register = Some(Register::open(&config.pki.dir).map_err(|error| MasterError::Store(error.to_string()))?);
    store.profile = match config.timing.raft {
        RaftProfile::Lan => Profile::Lan,
        RaftProfile::Wan => Profile::Wan,
    };
    store.lease_reads = config.timing.lease_reads;
    store.level = own_level(config);
    store.sealing = Some(Sealing {
        keys: Arc::new(DiskKeys::of(config)),
        resources: crate::encrypted::resources(&config.encryption),
    });
    Ok(store)
}

/// The servers of other API groups believe who is called a master. The certificate of a host that is a node as well calls it
/// a node.
fn speaker(config: &HostConfig, own: &NodeTls) -> NodeTls {
    if !config.roles.contains(&Role::Node) {
        return own.clone();
    }
    let name = format!("raftsman:master:{}", config.name);
    let authority = Authority::load(&config.pki.dir);
    match authority.and_then(|authority| authority.issue_client(&name, &["raftsman:masters"])) {
        Ok(made) => NodeTls { ca: own.ca.clone(), certificate: made.certificate.into(), key: made.key.into() },
        Err(error) => {
            tracing::warn!(%error, "servers of other API groups will not believe this master");
            own.clone()
        }
    }
}

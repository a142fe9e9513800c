//! [`LinuxNetwork`], the netlink implementation of [`Network`](crate::interface::Network).

mod forwarding;
mod inter_node;
mod isolation;
pub mod master;
mod monitor;
mod operations;

use crate::dns::{Resolver, ResolverLauncher};
use crate::federation::{FederationTunnel, TunnelRules};
use crate::firewall::Chain;
use crate::guard::Guard;
use crate::interface::{ClusterHosts, MissingFeature, NetworkError, PeerNode, RemoteClusters, RemoteHealth};
use crate::links::pods::{self, Uplink};
use crate::links::{Ipam, Namespace, PodRouting, RouteConn};
use crate::nft::NftSocket;
use crate::policy::PolicyTables;
use crate::rules::ServiceTables;
use ipnet::IpNet;
use monitor::{Monitor, OwnPorts};
use raftsman_util::task;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// Time for a removed endpoint to answer connection attempts already in flight. Clients retransmit the first SYN after
/// 1 s (RFC 6298).
const HALF_OPEN_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// Names and paths that separate raftsman's network state from other software on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinuxConfig {
    /// The nf_tables table.
    pub table: String,
    /// Prefix of the host-side pod interface names, followed by 12 hex digits. At most 3 characters.
    pub prefix: String,
    /// The host's network namespace; `None` for the process's own.
    pub netns: Option<PathBuf>,
    /// Starts the node's DNS server.
    pub resolver: ResolverLauncher,
    /// The node's key for encrypting backends. If `None`, each process generates a new one.
    pub key_file: Option<PathBuf>,
}

impl Default for LinuxConfig {
    fn default() -> Self {
        let resolver = ResolverLauncher::new("/run/raftsman/names");
        Self { table: "raftsman".to_owned(), prefix: "rm".to_owned(), netns: None, resolver, key_file: None }
    }
}

/// The network of the host, or of a network namespace that stands in for one.
pub struct LinuxNetwork {
    prefix: String,
    table_name: String,
    namespace: Namespace,
    pods: Mutex<PodNetworkState>,
    tables: Arc<Mutex<ServiceTables>>,
    policies: Arc<Mutex<PolicyTables>>,
    resolver: Resolver,
    /// The foreign firewall chains with which pod forwarding was last verified to work.
    verified_chains: Mutex<Option<Vec<Chain>>>,
    monitor: Monitor,
    remote_health: watch::Receiver<RemoteHealth>,
}

/// The state needed to attach pods.
struct PodNetworkState {
    host: RouteConn,
    hosts: Arc<ClusterHosts>,
    uplink: Option<Uplink>,
    /// One per address family, in the order of the uplink's families.
    ipams: Vec<Ipam>,
    /// By name. `None` until the peers are first set.
    peers: Option<BTreeMap<String, PeerNode>>,
    /// The ranges that were last given blackhole routes, unless that failed.
    blackholes: Option<Vec<IpNet>>,
    routing: PodRouting,
    remote: RemoteClusters,
    federation: FederationTunnel,
    /// Network namespace paths, by uid, of the pods that this process has attached.
    netns: BTreeMap<String, PathBuf>,
    /// The MTU applied to all those pods.
    applied_mtu: Option<u32>,
    /// The addresses of all attached pods, by uid. `None` if they must be read from the kernel.
    pod_ips: Option<BTreeMap<String, Vec<IpAddr>>>,
}

/// One netfilter socket for each owner of tables. A pair is for IPv4 and IPv6.
struct TableSockets {
    services: [NftSocket; 2],
    policies: [NftSocket; 2],
    federation: NftSocket,
    guard: NftSocket,
}

impl TableSockets {
    fn open() -> std::io::Result<Self> {
        Ok(Self {
            services: [NftSocket::open()?, NftSocket::open()?],
            policies: [NftSocket::open()?, NftSocket::open()?],
            federation: NftSocket::open()?,
            guard: NftSocket::open()?,
        })
    }
}

impl LinuxNetwork {
    /// Opens the netlink sockets and checks kernel support. Changes nothing.
    ///
    /// # Errors
    /// `Unsupported` if the kernel lacks nf_tables; `Invalid` for an invalid configuration.
    pub async fn new(config: LinuxConfig) -> Result<Self, NetworkError> {
        Self::inheriting(config, None).await
    }

    /// Like [`Self::new`], with an earlier agent's [`Self::table_owner`], in case the resolver has lost its own.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub async fn inheriting(config: LinuxConfig, owner: Option<std::os::fd::OwnedFd>) -> Result<Self, NetworkError> {
        if config.prefix.is_empty() || config.prefix.len() > 3 || !config.prefix.bytes().all(|b| b.is_ascii_lowercase())
        {
            let prefix = config.prefix;
            return Err(NetworkError::Invalid(format!(
                "interface prefix {prefix:?}: use one to three lower case letters"
            )));
        }
        if config.table.is_empty() || config.table.len() > 64 {
            return Err(NetworkError::Invalid("the nf_tables table's name must have 1 to 64 characters".to_owned()));
        }

        let namespace = Namespace::new(config.netns.clone());
        let host = RouteConn::open(&namespace).await?;
        let open_sockets = || Ok(TableSockets::open().map_err(MissingFeature::NetfilterNetlink)?);
        let TableSockets { services, policies, federation, guard } = namespace.run(open_sockets).await?;

        let (owned, table_owner) = isolation::open_owned_tables(&config, &namespace, owner).await?;

        let sockets = services.iter().chain(&policies).chain([&federation, &guard]);
        let nftables = sockets.map(NftSocket::port).chain([owned.port()]).collect();
        let own_ports = OwnPorts { routes: host.port(), nftables };
        let tables = ServiceTables::new(&config.table, &config.prefix, services);
        let policy_tables = format!("{}-policies-", config.table);
        let guard = Guard::new(&config.table, &config.prefix, guard);
        let policies = PolicyTables::new(&policy_tables, policies, guard, owned);
        let monitor = Monitor::start(&namespace, config.table.clone(), policy_tables, own_ports).await?;
        let (health, remote_health) = watch::channel(RemoteHealth::default());
        let federation = FederationTunnel::new(TunnelRules::new(&config.table, &config.prefix, federation), health);

        let network = Self {
            prefix: config.prefix,
            table_name: config.table,
            pods: Mutex::new(PodNetworkState::new(host, config.key_file, federation)),
            tables: Arc::new(Mutex::new(tables)),
            policies: Arc::new(Mutex::new(policies)),
            resolver: Resolver::new(config.resolver, namespace.clone(), table_owner),
            verified_chains: Mutex::default(),
            monitor,
            remote_health,
            namespace,
        };

        network.with_tables(ServiceTables::probe).await?;
        Ok(network)
    }

    /// Checks that the host supports nf_tables and veth interfaces. Leaves nothing behind.
    pub async fn preflight() -> Result<(), NetworkError> {
        let network = Self::new(LinuxConfig::default()).await?;
        let pods = network.pods.lock().await;
        pods::probe(&pods.host).await
    }

    async fn guard_vxlan_port(&self, port: Option<u16>) -> Result<(), NetworkError> {
        self.with_tables(move |tables| tables.set_vxlan_port(port)).await
    }

    /// Runs `work` on a blocking thread, because the netfilter socket blocks.
    async fn with_tables<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ServiceTables) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let mut tables = Arc::clone(&self.tables).lock_owned().await;
        let work = move || (work(&mut tables), tables.start_half_open_cleanup());
        let (result, needs_cleanup) = tokio::task::spawn_blocking(work)
            .await
            .map_err(|error| NetworkError::kernel("change of the nf_tables table", error))?;

        if needs_cleanup {
            task::spawn(clean_up_half_open_flows(Arc::clone(&self.tables)));
        }
        result
    }
}

/// Deletes half-open conntrack flows to removed endpoints, repeating until none remain.
async fn clean_up_half_open_flows(tables: Arc<Mutex<ServiceTables>>) {
    loop {
        tokio::time::sleep(HALF_OPEN_GRACE_PERIOD).await;
        let mut tables = Arc::clone(&tables).lock_owned().await;
        if !tokio::task::spawn_blocking(move || tables.delete_half_open_flows()).await.unwrap_or(false) {
            return;
        }
    }
}

impl PodNetworkState {
    fn new(host: RouteConn, key_file: Option<PathBuf>, federation: FederationTunnel) -> Self {
        Self {
            host,
            hosts: Arc::default(),
            uplink: None,
            ipams: Vec::new(),
            peers: None,
            blackholes: None,
            routing: PodRouting::new(key_file),
            remote: RemoteClusters::default(),
            federation,
            netns: BTreeMap::new(),
            applied_mtu: None,
            pod_ips: None,
        }
    }

    /// Reads the attached pods' addresses from the kernel unless they are cached.
    async fn load_pod_ips(&mut self, prefix: &str) -> Result<(), NetworkError> {
        if self.pod_ips.is_none() {
            let (attached, _) = pods::list(&self.host, prefix).await?;
            self.pod_ips = Some(attached.into_iter().map(|attached| (attached.uid, attached.ips)).collect());
        }
        Ok(())
    }

    /// Fails until the node is configured.
    fn uplink(&self) -> Result<Uplink, NetworkError> {
        self.uplink.clone().ok_or(NetworkError::NotConfigured)
    }
}

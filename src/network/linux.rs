//! The machine's network on Linux: what the agent asks for, done by netlink.

mod between;
mod forwarding;
mod isolation;
mod monitor;

use crate::border::{HostPort, Network, NetworkError, NodeNetwork, PeerNode, PodInterface, Policies, Services};
use crate::dns::{Resolver, ResolverProgram};
use crate::firewall::Chain;
use crate::links::pods::{self, Attached, Uplink};
use crate::links::{Conn, Fabric, Ipam, Namespace, host};
use crate::nft::NftSocket;
use crate::policy::PolicyTables;
use crate::rules::{Place, Tables};
use async_trait::async_trait;
use forwarding::TRIAL;
use monitor::Monitor;
use raftsman_api::backend::{Backend, Reach};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// An endpoint that is gone has this long to answer who was just connecting to it. Clients send the first SYN again after 1 s
/// (RFC 6298).
const LAST_ANSWER: Duration = Duration::from_millis(250);

/// What distinguishes our things from others' on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinuxConfig {
    /// The nf_tables table.
    pub table: String,
    /// What pods' interfaces on the host are called: this and 12 hex digits; at most 3 characters.
    pub prefix: String,
    /// The host's network namespace; none: the process's own.
    pub netns: Option<PathBuf>,
    /// What answers the node's questions for names.
    pub resolver: ResolverProgram,
    /// Where the node keeps its key for backends that seal; none: a new one for each process.
    pub key_file: Option<PathBuf>,
}

impl Default for LinuxConfig {
    fn default() -> Self {
        let resolver = ResolverProgram::new("/run/raftsman/names");
        Self { table: "raftsman".to_owned(), prefix: "rm".to_owned(), netns: None, resolver, key_file: None }
    }
}

/// The network of the machine, or of a network namespace that plays one.
pub struct LinuxNetwork {
    prefix: String,
    table_name: String,
    namespace: Namespace,
    pods: Mutex<Pods>,
    tables: Arc<Mutex<Tables>>,
    policies: Arc<Mutex<PolicyTables>>,
    resolver: Resolver,
    /// The foreign chains under which pods' packets were last seen to pass.
    passing_with: Mutex<Option<Vec<Chain>>>,
    monitor: Monitor,
}

/// What attaching pods needs.
struct Pods {
    host: Conn,
    uplink: Option<Uplink>,
    /// One for each family, as the uplink's places.
    ipams: Vec<Ipam>,
    /// `None`: nobody has said yet who the others are.
    peers: Option<Vec<PeerNode>>,
    fabric: Fabric,
    /// Where pods are that were attached in this process's life, by uid.
    netns: BTreeMap<String, PathBuf>,
    /// The MTU that all of them have.
    fitted: Option<u32>,
    /// The addresses of all that are attached, by uid; `None`: the kernel has to be asked.
    taken: Option<BTreeMap<String, Vec<IpAddr>>>,
}

impl LinuxNetwork {
    /// Opens the sockets, and checks that the kernel has what is needed. Changes nothing yet.
    ///
    /// # Errors
    /// `Unsupported` if the kernel lacks nf_tables; `Invalid` for an impossible configuration.
    pub async fn new(config: LinuxConfig) -> Result<Self, NetworkError> {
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
        let namespace = Namespace::new(config.netns);
        let host = Conn::open(&namespace).await?;
        let sockets = namespace.run(|| {
            let both = || -> std::io::Result<[NftSocket; 2]> { Ok([NftSocket::open()?, NftSocket::open()?]) };
            let all = both().and_then(|services| Ok((services, both()?)));
            all.map_err(|e| NetworkError::Unsupported {
                what: "netfilter netlink".to_owned(),
                hint: format!("boot a kernel with CONFIG_NETFILTER_NETLINK, and run as root ({e})"),
            })
        });
        let (services, policies) = sockets.await?;
        let own_ports = services.iter().chain(&policies).map(NftSocket::port).collect();
        let tables = Tables::new(&config.table, &config.prefix, services);
        let policies = PolicyTables::new(&format!("{}-policies-", config.table), policies);
        let monitor = Monitor::start(&namespace, &config.prefix, own_ports).await?;
        let network = Self {
            prefix: config.prefix,
            table_name: config.table,
            pods: Mutex::new(Pods::new(host, config.key_file)),
            tables: Arc::new(Mutex::new(tables)),
            policies: Arc::new(Mutex::new(policies)),
            resolver: Resolver::new(config.resolver, namespace.clone()),
            passing_with: Mutex::default(),
            monitor,
            namespace,
        };
        network.with_tables(Tables::probe).await?;
        Ok(network)
    }

    /// Checks that this machine can carry pods: nf_tables, veth interfaces. Leaves nothing behind.
    pub async fn preflight() -> Result<(), NetworkError> {
        let network = Self::new(LinuxConfig::default()).await?;
        let pods = network.pods.lock().await;
        pods::probe(&pods.host).await
    }

    /// Netfilter's socket blocks, so its work leaves the runtime's threads.
    async fn with_tables<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Tables) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let mut tables = Arc::clone(&self.tables).lock_owned().await;
        let work = move || (work(&mut tables), tables.must_let_go());
        let (done, must_let_go) = tokio::task::spawn_blocking(work).await.map_err(|e| NetworkError::Kernel {
            what: "change of the nf_tables table".to_owned(),
            reason: e.to_string(),
        })?;
        if must_let_go {
            tokio::spawn(let_go(Arc::clone(&self.tables)));
        }
        done
    }
}

fn free(ipams: &mut [Ipam], ips: &[IpAddr]) {
    for ip in ips {
        ipams.iter_mut().for_each(|ipam| ipam.free(*ip));
    }
}

/// Frees who is connecting to endpoints that are gone, until nobody is.
async fn let_go(tables: Arc<Mutex<Tables>>) {
    loop {
        tokio::time::sleep(LAST_ANSWER).await;
        let mut tables = Arc::clone(&tables).lock_owned().await;
        if !tokio::task::spawn_blocking(move || tables.let_go()).await.unwrap_or(false) {
            return;
        }
    }
}

impl Pods {
    fn new(host: Conn, key_file: Option<PathBuf>) -> Self {
        Self {
            host,
            uplink: None,
            ipams: Vec::new(),
            peers: None,
            fabric: Fabric::new(key_file),
            netns: BTreeMap::new(),
            fitted: None,
            taken: None,
        }
    }

    /// Looks at what is attached, unless that is known.
    async fn learn(&mut self, prefix: &str) -> Result<(), NetworkError> {
        if self.taken.is_none() {
            let (attached, _) = pods::list(&self.host, prefix).await?;
            self.taken = Some(attached.into_iter().map(|attached| (attached.uid, attached.ips)).collect());
        }
        Ok(())
    }

    fn ready(&mut self) -> Result<(&Conn, Uplink, &mut Vec<Ipam>), NetworkError> {
        let early = || NetworkError::Invalid("a pod came before the node's network was configured".to_owned());
        Ok((&self.host, self.uplink.clone().ok_or_else(early)?, &mut self.ipams))
    }
}

#[async_trait]
impl Network for LinuxNetwork {
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let places = Place::all(node)?;
        self.monitor.watch_addresses(places.iter().map(|place| place.node).chain([node.dns_ip]).collect());
        if self.with_tables(Tables::are_of_first_versions).await? {
            host::restore_patience(&self.namespace).await?;
        }
        {
            let mut pods = self.pods.lock().await;
            let link = host::configure(&pods.host, &self.namespace, &places).await?;
            if !pods.ipams.iter().map(Ipam::range).eq(places.iter().map(|place| place.pods)) {
                pods.ipams = places.iter().map(|place| Ipam::new(place.pods)).collect();
            }
            pods.prepare(&self.namespace, &self.prefix, &link, &places).await?;
            let (attached, broken) = pods::list(&pods.host, &self.prefix).await?;
            for broken in broken {
                pods.host.delete_link(broken.index, &broken.name).await?;
            }
            for pod in attached {
                self.isolate(&pod.uid, &pod.ips).await?;
            }
        }
        self.with_tables(move |tables| tables.configure(&places)).await?;
        self.resolver.configure(node).await
    }

    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.fabric.want(backend);
        let Some(places) = pods.uplink.as_ref().map(|uplink| uplink.places.clone()) else { return Ok(()) };
        let link = host::configure(&pods.host, &self.namespace, &places).await?;
        pods.prepare(&self.namespace, &self.prefix, &link, &places).await?;
        pods.connect(&self.namespace, &self.prefix).await
    }

    async fn reach(&self) -> Reach {
        self.pods.lock().await.fabric.reach()
    }

    async fn set_peers(&self, peers: &[PeerNode]) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.peers = Some(peers.to_vec());
        pods.ready()?;
        pods.connect(&self.namespace, &self.prefix).await
    }

    async fn attach(&self, pod: &PodInterface) -> Result<Vec<IpAddr>, NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.learn(&self.prefix).await?;
        pods.netns.insert(pod.uid.clone(), pod.netns.clone());
        // Known again once this has gone well.
        let mut all = pods.taken.take().unwrap_or_default();
        let (conn, uplink, ipams) = pods.ready()?;
        if self.namespace.is_at(&pod.netns).await? {
            let (uid, path) = (&pod.uid, pod.netns.display());
            return Err(NetworkError::Invalid(format!("pod {uid}: {path} is the host's own network namespace")));
        }
        let mut previous = pod.previous.clone();
        if let Some(known) = pods::find(conn, &self.prefix, &pod.uid).await? {
            let known = &known;
            let fits = |ip: &IpAddr| uplink.places.iter().any(|place| place.pods.contains(ip));
            if known.ips.iter().all(fits) && pods::is_intact(known, pod).await? {
                self.isolate(&pod.uid, &known.ips).await?;
                pods::outside(conn, &self.namespace, known, &uplink).await?;
                pods::resize(conn, &known.link, &pod.netns, uplink.mtu).await?;
                pods.taken = Some(all);
                return Ok(known.ips.clone());
            }
            // The pod's namespace is a new one.
            conn.delete_link(known.link.index, &known.link.name).await?;
            previous.extend(&known.ips);
        }
        all.remove(&pod.uid);
        let taken: BTreeSet<_> = all.values().flatten().copied().collect();
        let mut ips = Vec::new();
        for ipam in ipams.iter_mut() {
            let before = previous.iter().copied().find(|ip| ipam.range().contains(ip));
            let Some(ip) = ipam.allocate(&taken, before) else {
                let range = ipam.range();
                free(ipams, &ips);
                return Err(NetworkError::Exhausted(range));
            };
            ips.push(ip);
        }
        // Before there is an interface by which a packet could come.
        let made = match self.isolate_new(&pod.uid, &ips).await {
            Ok(()) => pods::make(conn, &self.namespace, &self.prefix, pod, &ips, &uplink).await,
            failed => failed,
        };
        if let Err(error) = made {
            if let Err(error) = self.release(&pod.uid).await {
                tracing::warn!(uid = pod.uid, %error, "what holds a pod back stays, and the pod is not there");
            }
            free(ipams, &ips);
            return Err(error);
        }
        all.insert(pod.uid.clone(), ips.clone());
        pods.taken = Some(all);
        Ok(ips)
    }

    async fn detach(&self, uid: &str) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        let found = pods::find(&pods.host, &self.prefix, uid).await?;
        if let Some(Attached { link, .. }) = &found {
            pods.host.delete_link(link.index, &link.name).await?;
        }
        // Before another pod gets its address.
        let released = self.release(uid).await;
        if let Some(Attached { ips, .. }) = found {
            free(&mut pods.ipams, &ips);
        }
        if let Some(taken) = &mut pods.taken {
            taken.remove(uid);
        }
        pods.netns.remove(uid);
        released
    }

    async fn attached(&self) -> Result<Vec<(String, Vec<IpAddr>)>, NetworkError> {
        let pods = self.pods.lock().await;
        let (attached, _) = pods::list(&pods.host, &self.prefix).await?;
        let pods = attached.into_iter().filter(|a| !a.uid.starts_with(TRIAL));
        Ok(pods.map(|a| (a.uid, a.ips)).collect())
    }

    async fn set_services(&self, services: Services) -> Result<(), NetworkError> {
        let names = self.resolver.set_services(services.clone());
        let rules = self.with_tables(move |tables| tables.set_services(&services));
        let (names, rules) = tokio::join!(names, rules);
        if let Err(error) = names {
            // It is tried again until it works; the rules do not wait for that.
            tracing::error!(%error, "names of services do not resolve on this node");
        }
        rules
    }

    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError> {
        let ports = ports.to_vec();
        self.with_tables(move |tables| tables.set_host_ports(&ports)).await
    }

    async fn set_policies(&self, policies: Policies) -> Result<(), NetworkError> {
        self.with_policies(move |tables| tables.update(&policies)).await
    }

    async fn verify(&self) -> Result<(), NetworkError> {
        let mut errors = Vec::new();
        let mut note = |result: Result<(), NetworkError>| errors.extend(result.err().map(|e| e.to_string()));
        // Policies first: while their table is missing, isolated pods are open.
        note(self.with_policies(PolicyTables::verify).await);
        note(self.with_tables(Tables::verify).await);
        let mut pods = self.pods.lock().await;
        let places = pods.ready()?.1.places;
        match host::configure(&pods.host, &self.namespace, &places).await {
            Ok(link) => note(pods.prepare(&self.namespace, &self.prefix, &link, &places).await),
            Err(error) => note(Err(error)),
        }
        let (conn, uplink, _) = pods.ready()?;
        let there: BTreeSet<_> =
            conn.routes().await?.into_iter().filter(|route| !route.of_pods).map(|route| route.destination).collect();
        let all = pods::list(conn, &self.prefix).await?.0;
        for attached in &all {
            if !attached.ips.iter().all(|ip| there.contains(&(*ip).into())) {
                note(pods::outside(conn, &self.namespace, attached, &uplink).await);
            }
        }
        note(pods.connect(&self.namespace, &self.prefix).await);
        // The kernel's word counts, should somebody else have changed something.
        pods.taken = Some(all.into_iter().map(|attached| (attached.uid, attached.ips)).collect());
        host::join(errors, "look at the node's network")
    }

    async fn changed_externally(&self) {
        self.monitor.changed().await;
    }

    async fn forwards(&self) -> Result<(), NetworkError> {
        self.find_out_forwarding().await
    }

    async fn name_figures(&self) -> Result<String, NetworkError> {
        self.resolver.figures().await
    }

    async fn teardown(&self) -> Result<(), NetworkError> {
        let mut errors = Vec::new();
        let mut note = |result: Result<(), NetworkError>| errors.extend(result.err().map(|e| e.to_string()));
        note(self.resolver.end().await);
        note(self.forget_forwarding().await);
        note(self.with_tables(Tables::teardown).await);
        note(self.with_policies(PolicyTables::teardown).await);
        let mut pods = self.pods.lock().await;
        match pods::list(&pods.host, &self.prefix).await {
            Ok((attached, broken)) => {
                for link in attached.into_iter().map(|a| a.link).chain(broken) {
                    note(pods.host.delete_link(link.index, &link.name).await);
                }
            }
            Err(error) => note(Err(error)),
        }
        let places = pods.uplink.take().map(|uplink| uplink.places).unwrap_or_default();
        let Pods { host, fabric, .. } = &mut *pods;
        note(fabric.teardown(host, &self.namespace).await);
        note(host::teardown(&pods.host, &places).await);
        (pods.ipams, pods.peers, pods.taken, pods.fitted) = (Vec::new(), None, None, None);
        host::join(errors, "teardown of the node's network")
    }
}

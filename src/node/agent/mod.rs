//! Wires the node agent's components together and runs them.

use crate::conn_sync::{ConnSyncSender, ConnSyncService};
use crate::error::AgentError;
use crate::eviction::{self, EvictionManager, PressureConditions, is_system_stopping};
use crate::fencing::{FencingMonitor, FencingService, LeaseRenewer, LeaseState, NodeFencing};
use crate::images::{ImageGc, NodePeers, registries};
use crate::local_directories::reconcile_directories;
use crate::main_loop::MainLoop;
use crate::network::{AppliedPolicies, LoadBalancerAnnouncer, existing_host_ports, pod_cidr};
use crate::node_status::{
    MachineInfo, build_node, is_up_to_date, set_csi_drivers, set_directory_annotations, set_network_unavailable,
    set_pressure_conditions, set_reachability, set_shutting_down,
};
use crate::object_cache::{Change, ObjectCache};
use crate::panic_guard::{Backoff, catch_panic, restart_on_panic, run_blocking};
use crate::service::{AgentService, ImageStoreService, LayersService, Services, UsageHistory, serve};
use crate::shared::Shared;
use crate::static_pods::Sources;
use crate::stream::{Cache, Client, DesiredState, Identity, Outbox, SyncEvent};
use crate::tokens::TokenClient;
use crate::volumes::KubeletDir;
use jiff::Timestamp;
use parking_lot::RwLock;
use raftsman_config::{HostConfig, lease_page_path};
use raftsman_network::interface::{Network, SharedAddresses};
use raftsman_network::{LinuxConfig, LinuxNetwork, LoadBalancerVips, ResolverLauncher};
use raftsman_runtime::interface::{Images, Pods};
use raftsman_runtime::{ImageStore, ImageStoreConfig, LocalPods, PodsConfig};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Interval of node status updates. Images change without notification, so the node's image list lags by up to this.
const NODE_STATUS_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before resending a node status that the masters do not reflect yet.
const NODE_STATUS_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a restarting agent of a registered node waits for its network before it reports status. A booting host may
/// be slow, and pods evicted because of a premature NotReady do not come back.
const NETWORK_STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The runtime and network implementations that the agent uses.
#[derive(Clone)]
pub struct Dependencies {
    pub pods: Arc<dyn Pods>,
    pub images: Arc<dyn Images>,
    pub network: Arc<dyn Network>,
    /// Load balancer IPs that this host may announce.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Whether the host is shutting down when the agent is told to stop. Blocks.
    pub is_shutting_down: fn() -> bool,
}

/// Registers an image of this binary, so that its pods need no registry. A failure is not fatal.
async fn register_own_image(images: ImageStore) {
    let registration = tokio::task::spawn_blocking(move || match std::env::current_exe() {
        Ok(binary) => images.register_self_image(&binary).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    });
    if let Ok(Err(error)) = registration.await {
        tracing::warn!("failed to register the image of the raftsman binary: {error}");
    }
}

/// The node agent.
pub struct Agent;

impl Agent {
    /// Runs with this host's runtime and network until `shutdown`. Pods keep running afterwards.
    ///
    /// # Errors
    /// The host or the configuration is unsuitable; the message says how to fix it.
    pub async fn run(config: HostConfig, shutdown: CancellationToken) -> Result<(), AgentError> {
        let deps = Self::create_dependencies(&config).await?;
        Self::run_with(config, deps, shutdown).await
    }

    async fn create_dependencies(config: &HostConfig) -> Result<Dependencies, AgentError> {
        let state = config.data_dir.join("node");
        create_dir(&state)?;
        let problems = raftsman_runtime::preflight(&state);
        if !problems.is_empty() {
            return Err(AgentError::Preflight(problems.join("; ")));
        }
        let root = config.image_dir.clone().unwrap_or_else(|| config.data_dir.join("images"));
        let (registries, parallel_pulls) = (registries(config)?, config.kubelet.parallel_pulls());
        let images = ImageStore::open(ImageStoreConfig { root, registries, parallel_pulls })?;
        register_own_image(images.clone()).await;
        let group = config.pods_cgroup().to_owned();
        let lease_page = lease_page_path(&state);
        let mut resolver = ResolverLauncher::new(state.join("names"));
        // Run in the cgroup of the pod supervisors, so that it too outlives this process.
        resolver.arguments.push(format!("{}/supervisors", group.trim_end_matches('/')));
        resolver.agent_port = Some(config.ports.node);
        // Shared propagation: CSI drivers mount below this directory from inside containers.
        let kubelet = KubeletDir::new(config.kubelet_dir.clone());
        create_dir(kubelet.root())?;
        raftsman_runtime::share_mounts(kubelet.root()).map_err(|error| AgentError::file(kubelet.root(), error))?;
        let log_dir = config.log_dir.clone().unwrap_or_else(|| PathBuf::from("/var/log"));
        let seccomp_dir = kubelet.root().join("seccomp");
        let pods = PodsConfig { lease_page, log_dir, seccomp_dir, ..PodsConfig::new(state, group) };
        let pods = LocalPods::new(pods, images.clone()).await?;
        let key_file = Some(config.data_dir.join("node/network-key"));
        let network = LinuxNetwork::new(LinuxConfig { resolver, key_file, ..LinuxConfig::default() }).await?;
        let host_ips = config.addresses().iter().copied().collect();
        let addresses = LoadBalancerVips::new(host_ips).await?;
        Ok(Dependencies {
            pods: Arc::new(pods),
            images: Arc::new(images),
            network: Arc::new(network),
            addresses: Arc::new(addresses),
            is_shutting_down: is_system_stopping,
        })
    }

    /// Runs with the given dependencies until `shutdown`.
    ///
    /// # Errors
    /// Certificates are missing, or the port is in use.
    pub async fn run_with(
        config: HostConfig,
        deps: Dependencies,
        shutdown: CancellationToken,
    ) -> Result<(), AgentError> {
        let cluster_dns = config.network.cluster_dns_ip().ok_or_else(|| {
            AgentError::Preflight(format!(
                "network.serviceCidr {} has no room for the cluster DNS address: make it larger",
                config.network.service_cidr
            ))
        })?;
        let identity = Identity::load(&config.pki.dir)?;
        let state = config.data_dir.join("node");
        create_dir(&state)?;
        let cache = Arc::new(RwLock::new(ObjectCache::default()));
        let (event_tx, events) = mpsc::unbounded_channel();
        let sources = Sources {
            directory: config.static_pod_path.clone(),
            url: config.static_pod_url.clone(),
            cache: state.join("static-pods-of-url"),
            node: config.name.clone(),
        };
        let statics = sources.load();
        cache.write().set_static_pods(statics.pods());
        let statics = sources.run(statics, event_tx.clone());
        let desired = DesiredState::new(Cache::open(state.join("desired"))?, Arc::clone(&cache), event_tx.clone());
        let outbox = Arc::new(Outbox::default());
        let masters =
            config.masters.iter().map(|master| SocketAddr::new(master.address, config.ports.peer).to_string());
        let fencing_policy = NodeFencing::new(&config, desired.voters(), Arc::clone(&cache));
        let fencing = FencingService::new(&config.name);
        let lease = Arc::new(LeaseState::open(&config, Arc::clone(&deps.pods), fencing.ledger()));
        let lease_epoch = lease.lease_epoch();
        let known_masters: Arc<RwLock<Vec<String>>> = Arc::default();
        let renewals = LeaseRenewer {
            identity: identity.clone(),
            cluster_id: config.cluster_id.clone(),
            node: config.name.clone(),
            masters: Arc::clone(&known_masters),
            address: config.address,
            state: Arc::clone(&lease),
        };
        let tokens = TokenClient::new(
            identity.clone(),
            config.cluster_id.clone(),
            config.name.clone(),
            Arc::clone(&known_masters),
        );
        let last_heard = watch::Sender::new(None);
        let synced = last_heard.subscribe();
        let announcer = LoadBalancerAnnouncer {
            node: config.name.clone(),
            addresses: Arc::clone(&deps.addresses),
            assignments: desired.announcers(),
            acked_heartbeat: last_heard.subscribe(),
        };
        let witness = ConnSyncService { addresses: Arc::clone(&deps.addresses), unresponsive: desired.silent_nodes() };
        let conn_sync = ConnSyncSender {
            node: config.name.clone(),
            identity: identity.clone(),
            cache: Arc::clone(&cache),
            addresses: Arc::clone(&deps.addresses),
            announcers: desired.announcers(),
            unresponsive: desired.silent_nodes(),
        };
        let client = Client {
            identity: identity.clone(),
            cluster_id: config.cluster_id.clone(),
            node: config.name.clone(),
            address: config.address,
            masters: masters.collect(),
            outbox: Arc::clone(&outbox),
            desired,
            lease_epoch: lease_epoch.clone(),
            known_masters,
            last_acked_heartbeat: last_heard,
        };
        let address = SocketAddr::new(config.address, config.ports.node);
        let shared = Arc::new(Shared {
            machine: MachineInfo::detect(&state),
            cluster_dns,
            network_ready: watch::Sender::new(false),
            network_problem: watch::Sender::new(None),
            network_blocked: watch::Sender::new(None),
            reachability: watch::Sender::default(),
            host_ports: watch::Sender::new(existing_host_ports(deps.pods.as_ref(), &cache).await),
            pressure: watch::Sender::new(PressureConditions::new()),
            shutting_down: watch::Sender::new(false),
            is_host_shutting_down: deps.is_shutting_down,
            runtime_permits: Shared::runtime_permits(),
            tokens: Arc::new(tokens),
            volumes: Shared::volumes(&config),
            applied_policies: AppliedPolicies::default(),
            node_changed: Notify::new(),
            fencing: fencing_policy,
            lease_epoch,
            synced_epoch: watch::Sender::new(0),
            pods: Arc::clone(&deps.pods),
            images: Arc::clone(&deps.images),
            network: deps.network,
            cache,
            outbox,
            config,
        });
        let stop = CancellationToken::new();
        let (rendezvous, known_masters) = (Arc::default(), Arc::clone(&shared.cache));
        let peers =
            NodePeers::new(identity.clone(), shared.config.name.clone(), known_masters, Arc::clone(&rendezvous));
        deps.images.set_peers(Arc::new(peers));
        let (past, pods) = (Arc::<UsageHistory>::default(), Arc::clone(&deps.pods));
        let services = Services {
            fencing,
            witness,
            layers: LayersService { images: Arc::clone(&deps.images), rendezvous },
            store: ImageStoreService { images: Arc::clone(&deps.images) },
            agent: AgentService {
                pods: deps.pods,
                images: deps.images,
                network: Arc::clone(&shared.network),
                history: Arc::clone(&past),
                host_ips: shared.config.addresses().iter().copied().collect(),
                cache: Arc::clone(&shared.cache),
            },
        };
        let server = serve(services, &identity, address, stop.clone()).await?;
        renewals.start(stop.clone())?;
        let (main_loop, networking) = MainLoop::new(Arc::clone(&shared), events);
        let mut tasks = JoinSet::new();
        tasks.spawn(server);
        tasks.spawn(networking);
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            while let Err(panic) = catch_panic(announcer.run()).await {
                panic.log("", "announcing load balancer addresses");
                backoff.wait().await;
            }
        });
        tasks.spawn(restart_on_panic(String::new(), "syncing load balancer connections", move || {
            conn_sync.clone().run()
        }));
        let monitor = FencingMonitor { shared: Arc::clone(&shared), lease, synced };
        let accepted = monitor.clone().wait_unless_own_cache();
        tasks.spawn(restart_on_panic(String::new(), "monitoring fenced pods", move || monitor.clone().run()));
        tasks.spawn(statics);
        let (drivers, notify) = (Arc::clone(&shared.volumes.drivers), event_tx.clone());
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            let notify = |driver: &str| drop(notify.send(SyncEvent::Changed(vec![Change::Driver(driver.to_owned())])));
            loop {
                match catch_panic(drivers.watch_registrations(&notify)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => tracing::error!(%error, "CSI driver registration failed"),
                    Err(panic) => drop(panic.log("", "registering CSI drivers")),
                }
                backoff.wait().await;
            }
        });
        let all = Arc::clone(&shared);
        tasks.spawn(restart_on_panic(String::new(), "reporting CSI drivers", move || {
            report_csi_drivers(Arc::clone(&all))
        }));
        let all = Arc::clone(&shared);
        tasks.spawn(restart_on_panic(String::new(), "reconciling local-path directories", move || {
            reconcile_directories(Arc::clone(&all))
        }));
        let (devices, events) = (Arc::clone(&shared.volumes.drivers.devices), Arc::clone(&shared.outbox));
        tasks.spawn(restart_on_panic(String::new(), "reporting device drivers", move || {
            let (devices, events) = (Arc::clone(&devices), Arc::clone(&events));
            async move { devices.plugins.report(|drivers| events.device_drivers(drivers)).await }
        }));
        let (watch, leaving) =
            (EvictionManager { shared: Arc::clone(&shared), sender: event_tx.clone() }, Arc::clone(&shared));
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            while let Err(panic) = catch_panic(watch.run()).await {
                panic.log("", "monitoring node pressure");
                backoff.wait().await;
            }
        });
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            while let Err(panic) = catch_panic(past.run(pods.as_ref())).await {
                panic.log("", "recording resource usage");
                backoff.wait().await;
            }
        });
        let collector = ImageGc { shared: Arc::clone(&shared) };
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            while let Err(panic) = catch_panic(collector.run()).await {
                panic.log("", "collecting unused images");
                backoff.wait().await;
            }
        });
        let stop_after_shutdown = stop.clone();
        tasks.spawn(async move {
            shutdown.cancelled().await;
            // If the host is shutting down, keep everything running until the last pod has terminated.
            let _ = catch_panic(eviction::shut_down_pods(&leaving, &event_tx))
                .await
                .map_err(|panic| panic.log("", "graceful node shutdown"));
            stop_after_shutdown.cancel();
        });
        let end = identity.not_after();
        tasks.spawn(async move {
            let mut backoff = Backoff::new();
            while let Err(panic) = catch_panic(report_node_status(&shared, end)).await {
                panic.log("", "reporting node status");
                backoff.wait().await;
            }
        });
        let stop_stream = stop.clone();
        let stream = tokio::spawn(async move {
            let (mut client, mut backoff) = (client, Backoff::new());
            while let Err(panic) = catch_panic(client.run(stop_stream.clone())).await {
                panic.log("", "streaming from the masters");
                client.desired.disconnected();
                backoff.wait().await;
            }
        });
        if stop.run_until_cancelled(accepted).await.is_some() {
            main_loop.run(stop.clone()).await;
        }
        // Let the stream persist its position first.
        stop.cancel();
        let _ = stream.await;
        tasks.shutdown().await;
        Ok(())
    }
}

fn create_dir(dir: &std::path::Path) -> Result<(), AgentError> {
    std::fs::create_dir_all(dir).map_err(|error| AgentError::file(dir, error))
}

/// Reports the node's CSI drivers to the masters; initially none.
async fn report_csi_drivers(shared: Arc<Shared>) {
    let drivers = &shared.volumes.drivers;
    let (mut changes, mut reported) = (drivers.subscribe(), None);
    drivers.wait_for_initial_scan().await;
    loop {
        changes.mark_unchanged();
        let now = drivers.csi_node();
        if reported.as_ref() != Some(&now) {
            match serde_json::to_vec(&now) {
                Ok(json) => shared.outbox.drivers(json.into()),
                Err(error) => tracing::error!(%error, "failed to serialize the node's CSI drivers"),
            }
            reported = Some(now);
        }
        let next = drivers.refresh_volume_limits(&shared.cache).await;
        let delay = async {
            match next {
                Some(next) => tokio::time::sleep(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = delay => {}
        }
    }
}

/// Keeps the Node object on the masters up to date.
async fn report_node_status(shared: &Shared, certificate_end: Option<Timestamp>) {
    let mut network = shared.network_ready.subscribe();
    let mut problem = shared.network_problem.subscribe();
    let mut blocked = shared.network_blocked.subscribe();
    let mut reach = shared.reachability.subscribe();
    let mut masters = shared.fencing.masters();
    let drivers = &shared.volumes.drivers;
    let mut driver_changes = drivers.subscribe();
    let (mut pressure, mut leaving) = (shared.pressure.subscribe(), shared.shutting_down.subscribe());
    // Reporting NotReady, even briefly, would get all the node's pods evicted.
    let is_registered = shared.cache.read().node(&shared.config.name).is_some_and(|node| pod_cidr(node).is_some());
    if is_registered {
        let _ = tokio::time::timeout(NETWORK_STARTUP_TIMEOUT, network.wait_for(|ready| *ready)).await;
    }
    let mut since = Timestamp::now();
    let mut before = *network.borrow();
    let (mut blocked_reason, mut blocked_since) = (None, since);
    loop {
        let ready = *network.borrow_and_update();
        if std::mem::replace(&mut before, ready) != ready {
            since = Timestamp::now();
        }
        let images = shared.images.list().await.unwrap_or_default();
        let reason = problem.borrow_and_update().clone();
        let network_state = if ready { Ok(()) } else { Err(reason.as_deref()) };
        let current_blocked = blocked.borrow_and_update().clone();
        if std::mem::replace(&mut blocked_reason, current_blocked) != blocked_reason {
            blocked_since = Timestamp::now();
        }
        masters.mark_unchanged();
        let (fencing, settled) = shared.fencing.declare();
        let mut node =
            build_node(&shared.config, &shared.machine, fencing, &images, network_state, since, certificate_end);
        shared.fencing.report_witnesses(&mut node);
        set_network_unavailable(&mut node, blocked_reason.as_deref(), blocked_since);
        set_reachability(&mut node, &reach.borrow_and_update());
        set_pressure_conditions(&mut node, &pressure.borrow_and_update());
        driver_changes.mark_unchanged();
        let csi_drivers = Arc::clone(drivers);
        let in_use = run_blocking(move || csi_drivers.in_use()).await.unwrap_or_default();
        set_csi_drivers(&mut node, drivers.labels(), in_use);
        set_directory_annotations(&mut node, shared.volumes.directories.orphans.lock().as_ref());
        if *leaving.borrow_and_update() {
            set_shutting_down(&mut node, Timestamp::now());
        }
        match serde_json::to_vec(&node) {
            Ok(json) => shared.outbox.node(json.into()),
            Err(error) => tracing::error!(%error, "failed to serialize the Node object"),
        }
        let stored = shared.cache.read().node(&shared.config.name).cloned();
        let is_stored = stored.is_some_and(|stored| is_up_to_date(&stored, &node));
        let delay = if is_stored && settled { NODE_STATUS_INTERVAL } else { NODE_STATUS_RETRY_DELAY };
        tokio::select! {
            changed = network.changed() => if changed.is_err() { return },
            Ok(()) = problem.changed() => {}
            Ok(()) = blocked.changed() => {}
            Ok(()) = reach.changed() => {}
            Ok(()) = masters.changed() => {}
            Ok(()) = pressure.changed() => {}
            Ok(()) = driver_changes.changed() => {}
            Ok(()) = leaving.changed() => {}
            () = shared.node_changed.notified() => {}
            () = tokio::time::sleep(delay) => if !is_stored { shared.outbox.resend_node() },
        }
    }
}

#[cfg(test)]
mod tests;

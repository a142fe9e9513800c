//! The agent: everything above, put together.

use crate::contain::{Again, blocking, caught, keep};
use crate::error::AgentError;
use crate::facts::{
    Machine, node_object, say_directories, say_drivers, say_leaving, say_pressure, say_reach, say_unavailable, says,
};
use crate::images::{Collector, NodePeers, registries};
use crate::pressure::{self, Pressure, Watch, goes_down};
use crate::promise::{Fencing, FencingService, Monitor, PromiseState, Renewals};
use crate::reconcile::{Carrying, Handed, MainLoop, Shared, kept_host_ports, pod_cidr, tend_directories};
use crate::service::{AgentService, LayersService, Past, Services, StoreService, serve};
use crate::statics::Sources;
use crate::stream::{Cache, Client, Desired, Identity, Outbox, Told};
use crate::tokens::TokenClient;
use crate::volumes::KubeletDir;
use crate::witness::{Teller, WitnessService};
use crate::world::{Change, World};
use jiff::Timestamp;
use parking_lot::RwLock;
use raftsman_api::config::{HostConfig, promise_page};
use raftsman_network::border::{Network, SharedAddresses};
use raftsman_network::{LinkAddresses, LinuxConfig, LinuxNetwork, ResolverProgram};
use raftsman_runtime::border::{Images, Pods};
use raftsman_runtime::{ImageStore, ImageStoreConfig, LocalPods, PodsConfig};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Images come and go without a word; the node's list of them follows within this time.
const IMAGES: Duration = Duration::from_secs(60);
/// A report on the node that has not come back as it was said is said again after this.
const AGAIN: Duration = Duration::from_secs(1);
/// A node that the masters know serves while its agent begins again: the network has so long to be looked at first, for a machine
/// that boots may take its time, and pods that were evicted for it do not come back.
const SETTLE: Duration = Duration::from_secs(30);

/// The rooms that the agent stands on.
#[derive(Clone)]
pub struct Doors {
    /// Containers.
    pub pods: Arc<dyn Pods>,
    /// Images.
    pub images: Arc<dyn Images>,
    /// The machine's network.
    pub network: Arc<dyn Network>,
    /// Addresses that this machine carries for a while.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Whether the machine goes down when the agent is told to end. Blocks.
    pub goes_down: fn() -> bool,
}

/// Pods of this very program need no registry. A node without that image is a node all the same.
async fn offer_own_image(images: ImageStore) {
    let offered = tokio::task::spawn_blocking(move || match std::env::current_exe() {
        Ok(program) => images.offer(&program).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    });
    if let Ok(Err(error)) = offered.await {
        tracing::warn!("there is no image of this program here: {error}");
    }
}

/// The node agent.
pub struct Agent;

impl Agent {
    /// Runs on this machine's runtime and network until `shutdown`. Pods go on after it.
    ///
    /// # Errors
    /// The machine or the configuration is not fit; says what to do.
    pub async fn run(config: HostConfig, shutdown: CancellationToken) -> Result<(), AgentError> {
        let doors = Self::doors(&config).await?;
        Self::run_with(config, doors, shutdown).await
    }

    async fn doors(config: &HostConfig) -> Result<Doors, AgentError> {
        let state = config.data_dir.join("node");
        make(&state)?;
        let problems = raftsman_runtime::preflight(&state);
        if !problems.is_empty() {
            return Err(AgentError::Preflight(problems.join("; ")));
        }
        let root = config.image_dir.clone().unwrap_or_else(|| config.data_dir.join("images"));
        let (registries, parallel_pulls) = (registries(config)?, config.kubelet.parallel_pulls());
        let images = ImageStore::open(ImageStoreConfig { root, registries, parallel_pulls })?;
        offer_own_image(images.clone()).await;
        let group = config.pods_cgroup().to_owned();
        let promise_page = promise_page(&state);
        let mut resolver = ResolverProgram::new(state.join("names"));
        // Beside the pods' supervisors: it stays when this process ends, as they do.
        resolver.arguments.push(format!("{}/supervisors", group.trim_end_matches('/')));
        resolver.agent = Some(config.ports.node);
        // Drivers mount below it for all, from containers.
        let kubelet = KubeletDir::new(config.kubelet_dir.clone());
        make(kubelet.root())?;
        raftsman_runtime::share_mounts(kubelet.root()).map_err(|error| AgentError::file(kubelet.root(), error))?;
        let log_dir = config.log_dir.clone().unwrap_or_else(|| PathBuf::from("/var/log"));
        let seccomp_dir = kubelet.root().join("seccomp");
        let pods = PodsConfig { promise_page, log_dir, seccomp_dir, ..PodsConfig::new(state, group) };
        let pods = LocalPods::new(pods, images.clone()).await?;
        let key_file = Some(config.data_dir.join("node/network-key"));
        let network = LinuxNetwork::new(LinuxConfig { resolver, key_file, ..LinuxConfig::default() }).await?;
        let beside = config.addresses().iter().copied().collect();
        let addresses = LinkAddresses::new(beside, raftsman_runtime::send_frame, raftsman_runtime::ask_link).await?;
        Ok(Doors {
            pods: Arc::new(pods),
            images: Arc::new(images),
            network: Arc::new(network),
            addresses: Arc::new(addresses),
            goes_down,
        })
    }

    /// Runs on these rooms until `shutdown`.
    ///
    /// # Errors
    /// Certificates are missing, the port is in use.
    pub async fn run_with(config: HostConfig, doors: Doors, shutdown: CancellationToken) -> Result<(), AgentError> {
        let cluster = config.network.resolver().ok_or_else(|| {
            AgentError::Preflight(format!(
                "network.serviceCidr {} has no room for a resolver: make it larger",
                config.network.service_cidr
            ))
        })?;
        let identity = Identity::load(&config.pki.dir)?;
        let state = config.data_dir.join("node");
        make(&state)?;
        let world = Arc::new(RwLock::new(World::default()));
        let (teller, told) = mpsc::unbounded_channel();
        let sources = Sources {
            directory: config.static_pod_path.clone(),
            url: config.static_pod_url.clone(),
            cache: state.join("static-pods-of-url"),
            node: config.name.clone(),
        };
        let statics = sources.load();
        world.write().set_statics(statics.pods());
        let statics = sources.follow(statics, teller.clone());
        let desired = Desired::new(Cache::open(state.join("desired"))?, Arc::clone(&world), teller.clone());
        let outbox = Arc::new(Outbox::default());
        let masters =
            config.masters.iter().map(|master| SocketAddr::new(master.address, config.ports.peer).to_string());
        let rule = Fencing::new(&config, desired.voters(), Arc::clone(&world));
        let fencing = FencingService::new(&config.name);
        let promise = Arc::new(PromiseState::open(&config, Arc::clone(&doors.pods), fencing.ledger()));
        let standing = promise.standing();
        let known: Arc<RwLock<Vec<String>>> = Arc::default();
        let renewals = Renewals {
            identity: identity.clone(),
            cluster_id: config.cluster_id.clone(),
            node: config.name.clone(),
            masters: Arc::clone(&known),
            address: config.address,
            state: Arc::clone(&promise),
        };
        let tokens =
            TokenClient::new(identity.clone(), config.cluster_id.clone(), config.name.clone(), Arc::clone(&known));
        let heard = watch::Sender::new(None);
        let synced = heard.subscribe();
        let carrying = Carrying {
            node: config.name.clone(),
            addresses: Arc::clone(&doors.addresses),
            carriers: desired.carriers(),
            heard: heard.subscribe(),
        };
        let witness = WitnessService { addresses: Arc::clone(&doors.addresses), silent: desired.silent() };
        let witnessed = Teller {
            node: config.name.clone(),
            identity: identity.clone(),
            world: Arc::clone(&world),
            addresses: Arc::clone(&doors.addresses),
            carriers: desired.carriers(),
            silent: desired.silent(),
        };
        let client = Client {
            identity: identity.clone(),
            cluster_id: config.cluster_id.clone(),
            node: config.name.clone(),
            address: config.address,
            masters: masters.collect(),
            outbox: Arc::clone(&outbox),
            desired,
            standing: standing.clone(),
            known,
            heard,
        };
        let address = SocketAddr::new(config.address, config.ports.node);
        let shared = Arc::new(Shared {
            machine: Machine::look(&state),
            cluster_dns: cluster,
            network_ready: watch::Sender::new(false),
            network_problem: watch::Sender::new(None),
            network_blocked: watch::Sender::new(None),
            reach: watch::Sender::default(),
            host_ports: watch::Sender::new(kept_host_ports(doors.pods.as_ref(), &world).await),
            pressure: watch::Sender::new(Pressure::new()),
            leaving: watch::Sender::new(false),
            goes_down: doors.goes_down,
            slots: Shared::slots(),
            tokens: Arc::new(tokens),
            volumes: Shared::volumes(&config),
            isolated: Handed::default(),
            own_node: Notify::new(),
            rule,
            standing,
            told: watch::Sender::new(0),
            pods: Arc::clone(&doors.pods),
            images: Arc::clone(&doors.images),
            network: doors.network,
            world,
            outbox,
            config,
        });
        let stop = CancellationToken::new();
        let (meeting, known) = (Arc::default(), Arc::clone(&shared.world));
        let peers = NodePeers::new(identity.clone(), shared.config.name.clone(), known, Arc::clone(&meeting));
        doors.images.ask_first(Arc::new(peers));
        let (past, pods) = (Arc::<Past>::default(), Arc::clone(&doors.pods));
        let services = Services {
            fencing,
            witness,
            layers: LayersService { images: Arc::clone(&doors.images), meeting },
            store: StoreService { images: Arc::clone(&doors.images) },
            agent: AgentService {
                pods: doors.pods,
                images: doors.images,
                network: Arc::clone(&shared.network),
                past: Arc::clone(&past),
                host_ips: shared.config.addresses().iter().copied().collect(),
                world: Arc::clone(&shared.world),
            },
        };
        let served = serve(services, &identity, address, stop.clone()).await?;
        renewals.start(stop.clone())?;
        let (main_loop, networking) = MainLoop::new(Arc::clone(&shared), told);
        let mut tasks = JoinSet::new();
        tasks.spawn(served);
        tasks.spawn(networking);
        tasks.spawn(async move {
            let mut again = Again::new();
            while let Err(panic) = caught(carrying.run()).await {
                panic.log("", "carrying addresses of load balancers");
                again.pause().await;
            }
        });
        tasks.spawn(keep(String::new(), "telling a witness of connections", move || witnessed.clone().run()));
        let monitor = Monitor { shared: Arc::clone(&shared), promise, synced };
        let accepted = monitor.clone().wait_unless_own_cache();
        tasks.spawn(keep(String::new(), "monitoring fenced pods", move || monitor.clone().run()));
        tasks.spawn(statics);
        let (drivers, tell) = (Arc::clone(&shared.volumes.drivers), teller.clone());
        tasks.spawn(async move {
            let mut again = Again::new();
            let tell = |driver: &str| drop(tell.send(Told::Changed(vec![Change::Driver(driver.to_owned())])));
            loop {
                match caught(drivers.follow(&tell)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => tracing::error!(%error, "drivers of volumes cannot register with this node"),
                    Err(panic) => drop(panic.log("", "taking up drivers of volumes")),
                }
                again.pause().await;
            }
        });
        let all = Arc::clone(&shared);
        tasks.spawn(keep(String::new(), "telling the masters of drivers", move || tell_drivers(Arc::clone(&all))));
        let all = Arc::clone(&shared);
        tasks.spawn(keep(String::new(), "tending local-path directories", move || tend_directories(Arc::clone(&all))));
        let (devices, told) = (Arc::clone(&shared.volumes.drivers.devices), Arc::clone(&shared.outbox));
        tasks.spawn(keep(String::new(), "telling the masters of drivers of devices", move || {
            let (devices, told) = (Arc::clone(&devices), Arc::clone(&told));
            async move { devices.plugins.report(|drivers| told.device_drivers(drivers)).await }
        }));
        let (watch, leaving) = (Watch { shared: Arc::clone(&shared), tell: teller.clone() }, Arc::clone(&shared));
        tasks.spawn(async move {
            let mut again = Again::new();
            while let Err(panic) = caught(watch.run()).await {
                panic.log("", "watching what the machine has left");
                again.pause().await;
            }
        });
        tasks.spawn(async move {
            let mut again = Again::new();
            while let Err(panic) = caught(past.keep(pods.as_ref())).await {
                panic.log("", "keeping what was used");
                again.pause().await;
            }
        });
        let collector = Collector { shared: Arc::clone(&shared) };
        tasks.spawn(async move {
            let mut again = Again::new();
            while let Err(panic) = caught(collector.run()).await {
                panic.log("", "looking whether images have to go");
                again.pause().await;
            }
        });
        let ends = stop.clone();
        tasks.spawn(async move {
            shutdown.cancelled().await;
            // Everything goes on until the last pod has ended, if they end with the machine.
            let _ = caught(pressure::leave(&leaving, &teller))
                .await
                .map_err(|panic| panic.log("", "ending with the machine"));
            ends.cancel();
        });
        let end = identity.end();
        tasks.spawn(async move {
            let mut again = Again::new();
            while let Err(panic) = caught(tell_node(&shared, end)).await {
                panic.log("", "telling the masters of this node");
                again.pause().await;
            }
        });
        let stream = tokio::spawn(client.run(stop.clone()));
        if stop.run_until_cancelled(accepted).await.is_some() {
            main_loop.run(stop.clone()).await;
        }
        // The stream first writes down where it stands.
        stop.cancel();
        let _ = stream.await;
        tasks.shutdown().await;
        Ok(())
    }
}

fn make(dir: &std::path::Path) -> Result<(), AgentError> {
    std::fs::create_dir_all(dir).map_err(|error| AgentError::file(dir, error))
}

/// Tells the masters which drivers of volumes the node has: none, at first.
async fn tell_drivers(shared: Arc<Shared>) {
    let drivers = &shared.volumes.drivers;
    let (mut news, mut said) = (drivers.news(), None);
    drivers.looked_around().await;
    loop {
        news.mark_unchanged();
        let now = drivers.csi_node();
        if said.as_ref() != Some(&now) {
            match serde_json::to_vec(&now) {
                Ok(json) => shared.outbox.drivers(json.into()),
                Err(error) => tracing::error!(%error, "the node's drivers cannot be written"),
            }
            said = Some(now);
        }
        let next = drivers.count(&shared.world).await;
        let pause = async {
            match next {
                Some(next) => tokio::time::sleep(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = news.changed() => if changed.is_err() { return },
            () = pause => {}
        }
    }
}

/// Keeps the masters' picture of this node true.
async fn tell_node(shared: &Shared, certificate_end: Option<Timestamp>) {
    let mut network = shared.network_ready.subscribe();
    let mut problem = shared.network_problem.subscribe();
    let mut blocked = shared.network_blocked.subscribe();
    let mut reach = shared.reach.subscribe();
    let mut masters = shared.rule.masters();
    let drivers = &shared.volumes.drivers;
    let mut driven = drivers.news();
    let (mut pressure, mut leaving) = (shared.pressure.subscribe(), shared.leaving.subscribe());
    // "Not ready", though only for a moment, would have all its pods evicted.
    let known = shared.world.read().node(&shared.config.name).is_some_and(|node| pod_cidr(node).is_some());
    if known {
        let _ = tokio::time::timeout(SETTLE, network.wait_for(|ready| *ready)).await;
    }
    let mut since = Timestamp::now();
    let mut before = *network.borrow();
    let (mut dropped, mut dropped_since) = (None, since);
    loop {
        let ready = *network.borrow_and_update();
        if std::mem::replace(&mut before, ready) != ready {
            since = Timestamp::now();
        }
        let images = shared.images.list().await.unwrap_or_default();
        let why = problem.borrow_and_update().clone();
        let network_state = if ready { Ok(()) } else { Err(why.as_deref()) };
        let news = blocked.borrow_and_update().clone();
        if std::mem::replace(&mut dropped, news) != dropped {
            dropped_since = Timestamp::now();
        }
        masters.mark_unchanged();
        let (fencing, settled) = shared.rule.declare();
        let mut node =
            node_object(&shared.config, &shared.machine, fencing, &images, network_state, since, certificate_end);
        shared.rule.report_witnesses(&mut node);
        say_unavailable(&mut node, dropped.as_deref(), dropped_since);
        say_reach(&mut node, &reach.borrow_and_update());
        say_pressure(&mut node, &pressure.borrow_and_update());
        driven.mark_unchanged();
        let driven_by = Arc::clone(drivers);
        let in_use = blocking(move || driven_by.in_use()).await.unwrap_or_default();
        say_drivers(&mut node, drivers.labels(), in_use);
        say_directories(&mut node, shared.volumes.directories.orphans.lock().as_ref());
        if *leaving.borrow_and_update() {
            say_leaving(&mut node, Timestamp::now());
        }
        match serde_json::to_vec(&node) {
            Ok(json) => shared.outbox.node(json.into()),
            Err(error) => tracing::error!(%error, "the node's object cannot be written"),
        }
        let held = shared.world.read().node(&shared.config.name).cloned();
        let told = held.is_some_and(|held| says(&held, &node));
        let pause = if told && settled { IMAGES } else { AGAIN };
        tokio::select! {
            changed = network.changed() => if changed.is_err() { return },
            Ok(()) = problem.changed() => {}
            Ok(()) = blocked.changed() => {}
            Ok(()) = reach.changed() => {}
            Ok(()) = masters.changed() => {}
            Ok(()) = pressure.changed() => {}
            Ok(()) = driven.changed() => {}
            Ok(()) = leaving.changed() => {}
            () = shared.own_node.notified() => {}
            () = tokio::time::sleep(pause) => if !told { shared.outbox.node_again() },
        }
    }
}

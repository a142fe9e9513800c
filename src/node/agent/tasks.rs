//! The agent's background tasks. A task that panics is restarted; the others continue.

use super::{AgentEvent, AgentEventHandler};
use crate::conn_sync::ConnSyncSender;
use crate::devices::PodResourcesService;
use crate::eviction::{self, EvictionManager};
use crate::fencing::FencingMonitor;
use crate::images::ImageGc;
use crate::kubelet_api::{KubeletApi, serve_proxy_status};
use crate::local_directories::reconcile_directories;
use crate::logs::{MasterTargets, complete_sources};
use crate::network::{
    LoadBalancerAnnouncer, NetworkReconciler, keep_network_intact, monitor_paths, monitor_used_ports,
};
use crate::node_status::{report_csi_drivers, report_node_status};
use crate::object_cache::Change;
use crate::service::UsageHistory;
use crate::shared::Shared;
use crate::stream::{CertificateRenewer, Client, Identity, SyncEvent};
use crate::volumes::KubeletDir;
use raftsman_config::Role;
use raftsman_logs::collect::ContainerCollector;
use raftsman_logs::replicate::{self, CopyTargets};
use raftsman_network::interface::SharedAddresses;
use raftsman_util::panic_guard::{Backoff, catch_async, restart_on_panic};
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Dropping this aborts the tasks.
pub(super) struct Tasks {
    running: JoinSet<()>,
    shared: Arc<Shared>,
    /// The queue of the main loop.
    events: UnboundedSender<SyncEvent>,
}

impl Tasks {
    pub(super) fn new(shared: Arc<Shared>, events: UnboundedSender<SyncEvent>) -> Self {
        Self { running: JoinSet::new(), shared, events }
    }

    /// Spawns a task that is not restarted.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.running.spawn_boxed(task);
    }

    /// Spawns `run`, and runs it again with a new clone of `state` after each panic.
    fn supervise<S, F>(&mut self, component: &'static str, state: S, run: impl Fn(S) -> F + Send + 'static)
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(restart_on_panic(component, move || run(state.clone())));
    }

    fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared)
    }

    pub(super) fn start_kubelet_api(&mut self, api: Arc<KubeletApi>) {
        self.supervise("node-kubelet-api", (api, self.shared()), |(api, shared)| api.listen(shared));
        self.supervise("node-proxy-status", self.shared(), serve_proxy_status);
    }

    pub(super) fn start_network(&mut self, client: &Client, changes: UnboundedReceiver<Vec<Change>>) {
        self.supervise("node-paths", self.shared(), monitor_paths);
        self.supervise("node-used-ports", self.shared(), monitor_used_ports);

        // The mutex hands the receiver from one run to the next.
        let state = (self.shared(), Arc::clone(&client.known_masters), Arc::new(Mutex::new(changes)));
        self.supervise("node-network", state, |(shared, masters, changes)| async move {
            let mut receiver = changes.lock().await;
            NetworkReconciler::new(shared, masters).run(&mut receiver).await;
        });
        self.supervise(
            "node-network-repair",
            self.shared(),
            |shared| async move { keep_network_intact(&shared).await },
        );
    }

    pub(super) fn start_load_balancer(&mut self, client: &Client, addresses: &Arc<dyn SharedAddresses>) {
        let announcer = LoadBalancerAnnouncer {
            node: client.node.clone(),
            addresses: Arc::clone(addresses),
            assignments: client.desired.announcers(),
            acked_heartbeat: client.last_acked_heartbeat.subscribe(),
        };
        self.supervise("node-announcer", Arc::new(announcer), |announcer| async move { announcer.run().await });

        let conn_sync = ConnSyncSender {
            node: client.node.clone(),
            identity: client.identity.clone(),
            cache: Arc::clone(&self.shared.cache),
            addresses: Arc::clone(addresses),
            announcers: client.desired.announcers(),
            unresponsive: client.desired.silent_nodes(),
        };
        self.supervise("node-conn-sync", conn_sync, ConnSyncSender::run);
    }

    pub(super) fn start_fencing_monitor(&mut self, monitor: FencingMonitor) {
        self.supervise("node-fencing-monitor", monitor, FencingMonitor::run);
    }

    pub(super) fn start_storage_and_devices(&mut self) {
        self.supervise("node-plugin-registration", (self.shared(), self.events.clone()), |(shared, events)| {
            register_plugins(shared, events)
        });
        self.supervise("node-device-plugins", self.shared(), serve_device_plugins);
        self.supervise("node-pod-resources", self.shared(), serve_pod_resources);
        self.supervise("node-csi-drivers", self.shared(), report_csi_drivers);
        self.supervise("node-local-directories", self.shared(), reconcile_directories);
        self.supervise("node-device-drivers", self.shared(), |shared| async move {
            shared.volumes.drivers.devices.plugins.report(|drivers| shared.outbox.device_drivers(drivers)).await;
        });
    }

    pub(super) fn start_logs(&mut self, client: &Client) {
        let Some(collector) = self.shared.log_collector.clone() else { return };
        let cache = Arc::clone(&self.shared.cache);
        self.supervise("node-log-collector", collector.clone(), ContainerCollector::run);
        self.supervise("node-log-sources", (collector, Arc::clone(&cache)), |(collector, cache)| {
            complete_sources(collector, cache)
        });

        let config = &self.shared.config;
        let own_master = config.own_master().filter(|_| config.has_role(Role::Master));
        let targets: Arc<dyn CopyTargets> = Arc::new(MasterTargets {
            node: client.node.clone(),
            own_master: own_master.map(|master| (master.address, config.ports.peer).into()),
            identity: client.identity.clone(),
            masters: Arc::clone(&client.known_masters),
            members: Arc::clone(&client.members),
            cache,
        });
        self.supervise("node-log-copies", (self.shared.logs.clone(), targets), |(logs, targets)| {
            replicate::run(logs, targets)
        });
    }

    pub(super) fn start_resource_management(&mut self, history: Arc<UsageHistory>) {
        let manager = EvictionManager { shared: self.shared(), sender: self.events.clone() };
        self.supervise("node-eviction", Arc::new(manager), |manager| async move { manager.run().await });
        self.supervise("node-usage-history", (history, self.shared()), |(history, shared)| async move {
            history.run(shared).await;
        });
        let image_gc = ImageGc { shared: self.shared() };
        self.supervise("node-image-gc", Arc::new(image_gc), |image_gc| async move { image_gc.run().await });
    }

    pub(super) fn start_status_reporter(&mut self, identity: Identity) {
        self.supervise("node-status", (self.shared(), identity), |(shared, identity)| async move {
            report_node_status(&shared, &identity).await;
        });
    }

    pub(super) fn start_certificate_renewal(&mut self, client: &Client) {
        let metrics = Arc::clone(&self.shared.metrics.operations);
        let renewer = CertificateRenewer::new(&self.shared.config, client, &self.shared.cache.read(), metrics);
        self.supervise("node-certificate", renewer, CertificateRenewer::run);
    }

    /// Cancels `stop` after `shutdown`. If the host is shutting down, everything keeps running until the last pod has
    /// terminated.
    pub(super) fn start_graceful_shutdown(
        &mut self,
        shutdown: CancellationToken,
        stop: CancellationToken,
        on_event: AgentEventHandler,
    ) {
        let shared = self.shared();
        let events = self.events.clone();

        self.spawn(async move {
            shutdown.cancelled().await;
            let on_begin = |timeout| on_event(AgentEvent::StoppingPods { timeout });
            catch_async("node", "graceful node shutdown", eviction::shut_down_pods(&shared, &events, on_begin)).await;
            stop.cancel();
        });
    }

    /// Aborts the tasks and waits for them.
    pub(super) async fn shutdown(mut self) {
        self.running.shutdown().await;
    }
}

/// Streams from the masters until `stop`.
pub(super) async fn run_stream(mut client: Client, stop: CancellationToken) {
    let mut backoff = Backoff::default();
    while catch_async("node", "streaming from the masters", client.run(stop.clone())).await.is_none() {
        client.desired.disconnected();
        backoff.wait().await;
    }
}

async fn serve_device_plugins(shared: Arc<Shared>) {
    let mut backoff = Backoff::default();
    while let Err(error) = shared.volumes.drivers.devices.device_plugins.serve().await {
        tracing::error!(%error, "failed to serve device plugin registration");
        backoff.wait().await;
    }
}

async fn serve_pod_resources(shared: Arc<Shared>) {
    let devices = Arc::clone(&shared.volumes.drivers.devices);
    let service = PodResourcesService { devices, cache: Arc::clone(&shared.cache) };
    let kubelet = KubeletDir::new(shared.config.kubelet_dir.clone());
    let mut backoff = Backoff::default();
    while let Err(error) = service.clone().serve(kubelet.root()).await {
        tracing::error!(%error, "failed to serve the pod resources API");
        backoff.wait().await;
    }
}

/// Registers CSI and DRA plugins, and tells the main loop about each change of a CSI driver.
async fn register_plugins(shared: Arc<Shared>, events: UnboundedSender<SyncEvent>) {
    let notify = |driver: &str| drop(events.send(SyncEvent::Changed(vec![Change::Driver(driver.to_owned())])));
    let mut backoff = Backoff::default();
    while let Err(error) = shared.volumes.drivers.watch_registrations(&notify).await {
        tracing::error!(%error, "CSI driver registration failed");
        backoff.wait().await;
    }
}

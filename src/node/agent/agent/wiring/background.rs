//! The agent's background tasks.

use super::Wiring;
use crate::agent::tasks::Tasks;
use crate::conn_sync::ConnSyncSender;
use crate::eviction::{EvictionManager, GracefulShutdown};
use crate::fencing::FencingMonitor;
use crate::images::{ImageGc, gc_policy};
use crate::local_directories::DirectoryReconciler;
use crate::logs::{MasterTargets, complete_sources};
use crate::network::{
    LoadBalancerAnnouncer, NetworkReconciler, PathMonitor, ReconcilerContext, UsedPortsMonitor, keep_network_intact,
};
use crate::node_status::{StatusReporter, report_csi_drivers};
use crate::plugins::{register_plugins, serve_device_plugins, serve_pod_resources};
use crate::replicated_volumes::CopyReporter;
use crate::reservations::{ReservationEnforcer, Reservations};
use crate::service::UsageHistory;
use crate::stream::{CertificateRenewer, Client, SyncEvent};
use raftsman_config::Role;
use raftsman_logs::collect::ContainerCollector;
use raftsman_logs::replicate::{self, CopyTargets};
use raftsman_node_devices::PodResourcesService;
use raftsman_node_host::pressure::pid_capacity;
use raftsman_node_objects::cache::Change;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

impl Wiring {
    pub fn start_network(&self, tasks: &mut Tasks, client: &Client, changes: UnboundedReceiver<Vec<Change>>) {
        let paths = PathMonitor {
            node: self.config.name.clone(),
            network: Arc::clone(&self.deps.network),
            cache: Arc::clone(&self.cache),
            status: Arc::clone(&self.network.status),
        };
        tasks.supervise("node-paths", paths, PathMonitor::run);

        let used_ports = UsedPortsMonitor {
            dns_ip: self.config.network.cluster_dns_ip(),
            cache: Arc::clone(&self.cache),
            host_ports: self.network.host_ports.clone(),
            status: Arc::clone(&self.network.status),
        };
        tasks.supervise("node-used-ports", used_ports, UsedPortsMonitor::run);

        let context = ReconcilerContext {
            config: Arc::clone(&self.config),
            cache: Arc::clone(&self.cache),
            known_masters: Arc::clone(&client.known_masters),
            host_ports: self.network.host_ports.clone(),
            network: Arc::clone(&self.deps.network),
            policies: Arc::clone(&self.network.policies),
            status: Arc::clone(&self.network.status),
            cluster_addresses: Arc::clone(&self.network.cluster_addresses),
            service_syncs: Arc::clone(&self.network.service_syncs),
            events: self.events.clone(),
        };
        // The mutex hands the receiver from one run to the next.
        tasks.supervise("node-network", (context, Arc::new(Mutex::new(changes))), |(context, changes)| async move {
            let mut receiver = changes.lock().await;
            NetworkReconciler::new(context).run(&mut receiver).await;
        });

        let state = (Arc::clone(&self.deps.network), Arc::clone(&self.network.status));
        tasks.supervise("node-network-repair", state, |(network, status)| async move {
            keep_network_intact(network.as_ref(), &status).await;
        });
    }

    pub fn start_load_balancer(&self, tasks: &mut Tasks, client: &Client) {
        let announcer = LoadBalancerAnnouncer {
            addresses: Arc::clone(&self.deps.addresses),
            assignments: client.desired.announced(),
            acked_heartbeat: client.last_acked_heartbeat.subscribe(),
        };
        tasks.supervise("node-announcer", Arc::new(announcer), |announcer| async move { announcer.run().await });

        let conn_sync = ConnSyncSender {
            node: client.node.clone(),
            identity: client.identity.clone(),
            cache: Arc::clone(&self.cache),
            addresses: Arc::clone(&self.deps.addresses),
            announced: client.desired.announced(),
            unresponsive: client.desired.silent_nodes(),
        };
        tasks.supervise("node-conn-sync", conn_sync, ConnSyncSender::run);
    }

    pub fn fencing_monitor(&self, client: &Client) -> FencingMonitor {
        FencingMonitor {
            config: Arc::clone(&self.config),
            pods: Arc::clone(&self.deps.pods),
            cache: Arc::clone(&self.cache),
            lease: Arc::clone(&client.lease),
            epochs: self.epochs.clone(),
            fencing: Arc::clone(&self.fencing),
            status_trigger: self.status_trigger.clone(),
            synced: client.last_acked_heartbeat.subscribe(),
        }
    }

    pub fn start_storage_and_devices(
        &self,
        tasks: &mut Tasks,
        client: &Client,
        sync_events: UnboundedSender<SyncEvent>,
    ) {
        let state = (Arc::clone(&self.volumes.drivers), Arc::clone(&self.devices), sync_events);
        tasks.supervise("node-plugin-registration", state, |(drivers, devices, sync_events)| {
            register_plugins(drivers, devices, sync_events)
        });
        tasks.supervise("node-device-plugins", Arc::clone(&self.devices), serve_device_plugins);

        let service = PodResourcesService { devices: Arc::clone(&self.devices), cache: Arc::clone(&self.cache) };
        tasks.supervise("node-pod-resources", (service, self.volumes.kubelet.clone()), |(service, kubelet)| {
            serve_pod_resources(service, kubelet)
        });

        let state = (Arc::clone(&self.volumes.drivers), Arc::clone(&self.cache), Arc::clone(&client.outbox));
        tasks.supervise("node-csi-drivers", state, |(drivers, cache, outbox)| {
            report_csi_drivers(drivers, cache, outbox)
        });

        let directories = DirectoryReconciler {
            node: self.config.name.clone(),
            volumes: Arc::clone(&self.volumes),
            pods_dir: self.deps.pods.pods_dir(),
            cache: Arc::clone(&self.cache),
            outbox: Arc::clone(&client.outbox),
            events: self.events.clone(),
            status_trigger: self.status_trigger.clone(),
        };
        tasks.supervise("node-local-directories", Arc::new(directories), DirectoryReconciler::run);

        if let Some(manager) = self.volumes.replicated.clone() {
            let reporter =
                CopyReporter { outbox: Arc::clone(&client.outbox), status_trigger: self.status_trigger.clone() };
            tasks.supervise("node-replicated-volumes", (manager, Arc::new(reporter)), |(manager, reporter)| {
                manager.run(reporter)
            });
        }

        let state = (Arc::clone(&self.devices), Arc::clone(&client.outbox));
        tasks.supervise("node-device-drivers", state, |(devices, outbox)| async move {
            devices.plugins.report(|drivers| outbox.device_drivers(drivers)).await;
        });
    }

    pub fn start_logs(&self, tasks: &mut Tasks, client: &Client) {
        let Some(collector) = self.log_collector.clone() else { return };

        tasks.supervise("node-log-collector", collector.clone(), ContainerCollector::run);
        tasks.supervise("node-log-sources", (collector, Arc::clone(&self.cache)), |(collector, cache)| {
            complete_sources(collector, cache)
        });

        let own_master = self.config.own_master().filter(|_| self.config.has_role(Role::Master));
        let targets: Arc<dyn CopyTargets> = Arc::new(MasterTargets {
            node: client.node.clone(),
            own_master: own_master.map(|master| (master.address, self.config.ports.peer).into()),
            identity: client.identity.clone(),
            masters: Arc::clone(&client.known_masters),
            members: Arc::clone(&client.members),
            cache: Arc::clone(&self.cache),
        });
        tasks.supervise("node-log-copies", (self.logs.clone(), targets), |(logs, targets)| {
            replicate::run(logs, targets)
        });
    }

    pub fn start_resource_management(
        &self,
        tasks: &mut Tasks,
        client: &Client,
        sync_events: UnboundedSender<SyncEvent>,
        history: Arc<UsageHistory>,
    ) {
        let eviction = EvictionManager {
            config: Arc::clone(&self.config),
            pods: Arc::clone(&self.deps.pods),
            images: Arc::clone(&self.deps.images),
            log_store: Arc::clone(&self.logs.store),
            cache: Arc::clone(&self.cache),
            events: self.events.clone(),
            metrics: Arc::clone(&client.metrics),
            pressure: self.pressure.clone(),
            sender: sync_events,
        };
        tasks.supervise("node-eviction", eviction, EvictionManager::run);

        let enforcer = ReservationEnforcer {
            reservations: Reservations::new(&self.config.kubelet, &self.machine, pid_capacity()),
            pods: Arc::clone(&self.deps.pods),
            cache: Arc::clone(&self.cache),
            events: self.events.clone(),
        };
        tasks.supervise("node-reservations", enforcer, ReservationEnforcer::run);

        let state = (history, Arc::clone(&self.deps.pods), Arc::clone(&self.pod_inventory));
        tasks.supervise("node-usage-history", state, |(history, runtime, inventory)| async move {
            history.run(runtime, inventory).await;
        });

        let image_gc = ImageGc {
            policy: gc_policy(&self.config),
            images: Arc::clone(&self.deps.images),
            events: self.events.clone(),
        };
        tasks.supervise("node-image-gc", image_gc, ImageGc::run);
    }

    pub fn graceful_shutdown(&self, client: &Client, sync_events: UnboundedSender<SyncEvent>) -> GracefulShutdown {
        GracefulShutdown {
            config: Arc::clone(&self.config),
            is_host_shutting_down: self.deps.is_shutting_down,
            pods: Arc::clone(&self.deps.pods),
            drivers: Arc::clone(&self.volumes.drivers),
            replicated: self.volumes.replicated.clone(),
            cache: Arc::clone(&self.cache),
            outbox: Arc::clone(&client.outbox),
            shutting_down: self.shutting_down.clone(),
            sender: sync_events,
        }
    }

    pub fn start_status_reporter(&self, tasks: &mut Tasks, client: &Client) {
        let reporter = StatusReporter {
            config: Arc::clone(&self.config),
            machine: Arc::clone(&self.machine),
            identity: client.identity.clone(),
            images: Arc::clone(&self.deps.images),
            network: Arc::clone(&self.network.status),
            fencing: Arc::clone(&self.fencing),
            volumes: Arc::clone(&self.volumes),
            devices: Arc::clone(&self.devices),
            log_shipper: Arc::clone(&self.logs.shipper),
            pressure: self.pressure.subscribe(),
            shutting_down: self.shutting_down.subscribe(),
            cache: Arc::clone(&self.cache),
            outbox: Arc::clone(&client.outbox),
            trigger: self.status_trigger.clone(),
        };
        tasks.supervise("node-status", reporter, StatusReporter::run);
    }

    pub fn start_certificate_renewal(&self, tasks: &mut Tasks, client: &Client) {
        let renewer = CertificateRenewer::new(&self.config, client, &self.cache.read(), Arc::clone(&client.metrics));
        tasks.supervise("node-certificate", renewer, CertificateRenewer::run);
    }
}

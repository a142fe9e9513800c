//! The main loop and its pod workers.

use super::Wiring;
use crate::images::PodImages;
use crate::logs::LogDrain;
use crate::main_loop::{MainLoopContext, NodeAdmission};
use crate::pod_worker::{MAX_CONCURRENT_RUNTIME_OPS, WorkerContext};
use crate::stream::Client;
use crate::tokens::TokenClient;
use std::sync::Arc;
use tokio::sync::Semaphore;

impl Wiring {
    pub fn main_loop_context(&self, client: &Client) -> MainLoopContext {
        let admission = NodeAdmission {
            config: Arc::clone(&self.config),
            has_app_armor: self.machine.app_armor,
            pressure: self.pressure.subscribe(),
            shutting_down: self.shutting_down.subscribe(),
        };

        MainLoopContext {
            node: self.config.name.clone(),
            cache: Arc::clone(&self.cache),
            outbox: Arc::clone(&client.outbox),
            admission,
            epochs: self.epochs.clone(),
            status_trigger: self.status_trigger.clone(),
            pods: Arc::clone(&self.deps.pods),
            network: Arc::clone(&self.deps.network),
            volumes: Arc::clone(&self.volumes),
            devices: Arc::clone(&self.devices),
            worker: self.worker_context(client),
        }
    }

    fn worker_context(&self, client: &Client) -> WorkerContext {
        let tokens = TokenClient::new(
            client.identity.clone(),
            self.config.cluster_id.clone(),
            self.config.name.clone(),
            Arc::clone(&client.known_masters),
            Arc::clone(&client.metrics),
        );
        let images = PodImages::new(
            Arc::clone(&self.deps.images),
            Arc::clone(&self.cache),
            Arc::clone(&self.network.cluster_addresses),
        );

        WorkerContext {
            config: Arc::clone(&self.config),
            machine: Arc::clone(&self.machine),
            cluster_dns: self.network.cluster_dns,
            cache: Arc::clone(&self.cache),
            outbox: Arc::clone(&client.outbox),
            tokens: Arc::new(tokens),
            cipher: client.desired.cipher(),
            pods: Arc::clone(&self.deps.pods),
            runtime_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_RUNTIME_OPS)),
            images: Arc::new(images),
            volumes: Arc::clone(&self.volumes),
            devices: Arc::clone(&self.devices),
            network: Arc::clone(&self.deps.network),
            network_ready: self.network.status.subscribe_ready(),
            policies: Arc::clone(&self.network.policies),
            host_ports: self.network.host_ports.clone(),
            fencing: Arc::clone(&self.fencing),
            epochs: self.epochs.clone(),
            metrics: Arc::clone(&client.metrics),
            pod_inventory: Arc::clone(&self.pod_inventory),
            logs: Arc::new(LogDrain::new(self.log_collector.clone(), Arc::clone(&self.cache))),
        }
    }
}

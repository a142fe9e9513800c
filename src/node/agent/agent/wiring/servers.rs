//! The node's gRPC services, the kubelet API and the Service proxy's status ports.

use super::Wiring;
use crate::agent::tasks::Tasks;
use crate::conn_sync::ConnSyncService;
use crate::faults::Faults;
use crate::fencing::FencingService;
use crate::images::NodePeers;
use crate::service::{AgentService, ImageStoreService, LayersService, Services, UsageHistory};
use crate::stream::Client;
use raftsman_node_backups::VolumeJobService;
use raftsman_node_monitoring::ProxyStatus;
use raftsman_node_monitoring::kubelet_api::{KubeletApi, NodeEndpoints};
use raftsman_node_monitoring::metrics::{MetricSources, NodeMetrics};
use std::sync::Arc;

impl Wiring {
    /// The node's gRPC services. Also registers the other nodes as a source of blobs with the image store, because that
    /// client shares state with the service for blobs.
    pub fn services(&self, client: &Client, fencing: FencingService, history: Arc<UsageHistory>) -> Services {
        let deps = &self.deps;

        let rendezvous = Arc::default();
        let peers = NodePeers::new(
            client.identity.clone(),
            client.node.clone(),
            Arc::clone(&self.cache),
            Arc::clone(&rendezvous),
        );
        deps.images.set_peers(Arc::new(peers));

        let volume_jobs = VolumeJobService::new(
            &self.config,
            Arc::clone(&self.volumes),
            Arc::clone(&self.cache),
            Arc::clone(&deps.pods),
        );

        Services {
            fencing,
            volume_jobs: Some(volume_jobs),
            kubelet_api: self.kubelet_api(client),
            witness: ConnSyncService {
                addresses: Arc::clone(&deps.addresses),
                unresponsive: client.desired.silent_nodes(),
            },
            support: raftsman_support::ReportService(serde_json::json!(*self.config)),
            layers: LayersService { images: Arc::clone(&deps.images), rendezvous },
            store: ImageStoreService { images: Arc::clone(&deps.images) },
            agent: AgentService {
                faults: Arc::new(Faults::new(&self.config)),
                pods: Arc::clone(&deps.pods),
                images: Arc::clone(&deps.images),
                history,
                logs: self.logs.clone(),
                host_ips: self.config.addresses().iter().copied().collect(),
                cache: Arc::clone(&self.cache),
            },
        }
    }

    fn kubelet_api(&self, client: &Client) -> Arc<KubeletApi> {
        let credentials = client.identity.credentials();

        let metrics = NodeMetrics::new(MetricSources {
            config: Arc::clone(&self.config),
            machine: Arc::clone(&self.machine),
            credentials: credentials.clone(),
            operations: Arc::clone(&client.metrics),
            pods: Arc::clone(&self.pod_inventory),
            cache: Arc::clone(&self.cache),
            runtime: Arc::clone(&self.deps.pods),
            images: Arc::clone(&self.deps.images),
            network: Arc::clone(&self.deps.network),
            drivers: Arc::clone(&self.volumes.drivers),
            logs: self.logs.clone(),
        });
        let endpoints = NodeEndpoints::new(
            Arc::clone(&self.config),
            self.network.cluster_dns,
            Arc::clone(&self.cache),
            metrics,
            self.network.status.subscribe_ready(),
        );

        let masters = Arc::clone(&client.known_masters);
        KubeletApi::for_node(&self.config, credentials, masters, Arc::clone(&self.cache), endpoints)
    }

    /// Serves the kubelet API on its own port, and the Service proxy's status ports.
    pub fn start_monitoring(&self, tasks: &mut Tasks, client: &Client, api: Arc<KubeletApi>) {
        let state = (api, Arc::clone(&self.config), self.events.clone());
        tasks.supervise("node-kubelet-api", state, |(api, config, events)| async move {
            api.listen(&config, &events).await;
        });

        let proxy_status = ProxyStatus {
            config: Arc::clone(&self.config),
            syncs: Arc::clone(&self.network.service_syncs),
            operations: Arc::clone(&client.metrics),
            cache: Arc::clone(&self.cache),
            shutting_down: self.shutting_down.subscribe(),
            warnings: Arc::new(self.events.clone()),
        };
        tasks.supervise("node-proxy-status", Arc::new(proxy_status), ProxyStatus::serve);
    }
}

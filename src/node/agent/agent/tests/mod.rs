//! Tests of the whole agent in one process, with a fake runtime and network, and fake masters on loopback.

mod admission;
mod directories;
mod fencing;
mod kubelet_api;
mod masters;
mod metrics;
mod network;
mod network_policy;
mod pod_interaction;
mod pods;
mod pressure;
mod resize;
mod shutdown;
mod static_pods;
mod tenants;
mod tokens;
mod upgrade;

use crate::testing::{Cluster, FakeImages, FakeMaster, FakeNetwork, FakePods, Received, TestPki};
use crate::{Agent, Dependencies};
use raftsman_config::{HostConfig, KubeletConfig, MasterAddress, NetworkConfig, Pki, Ports, Role, Timing};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Fixture {
    dir: tempfile::TempDir,
    pki: TestPki,
    pods: Arc<FakePods>,
    network: Arc<FakeNetwork>,
    cluster: Arc<Cluster>,
    kubelet: KubeletConfig,
    is_shutting_down: fn() -> bool,
    received: mpsc::UnboundedReceiver<Received>,
    sender: mpsc::UnboundedSender<Received>,
}

struct RunningAgent {
    stop: CancellationToken,
    task: JoinHandle<Result<(), crate::AgentError>>,
    port: u16,
}

impl RunningAgent {
    async fn stop(self) {
        self.stop.cancel();
        tokio::time::timeout(TEST_TIMEOUT, self.task).await.unwrap().unwrap().unwrap();
    }
}

fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // The volumes of pods that are still running.
        let _ = raftsman_sys::unmount_below(&[&self.dir.path().join("kubelet")]);
    }
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pki = TestPki::new();
        pki.write(dir.path());
        let (sender, received) = mpsc::unbounded_channel();
        let pods = Arc::new(FakePods::new());
        let network = Arc::default();

        // The tests share this machine's ports, memory and disk.
        let kubelet = KubeletConfig {
            eviction_hard: Some(Default::default()),
            port: Some(0),
            proxy_healthz_port: Some(0),
            proxy_metrics_bind_address: Some(([127, 0, 0, 1], 0).into()),
            ..KubeletConfig::default()
        };

        Self { dir, pki, pods, network, cluster: Arc::default(), kubelet, is_shutting_down: || false, received, sender }
    }

    async fn start_master(&self) -> FakeMaster {
        FakeMaster::start(&self.pki, self.cluster.clone(), self.sender.clone()).await
    }

    /// Each fake master has its own port, so the first is configured and the others are read from the position file.
    fn configure(&self, masters: &[&FakeMaster]) -> HostConfig {
        let desired = self.dir.path().join("node/desired");
        std::fs::create_dir_all(&desired).unwrap();
        let position_path = desired.join("position.json");
        let mut position: Value =
            std::fs::read(&position_path).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or(json!({}));
        position["masters"] = masters.iter().map(|master| master.address.to_string()).collect();
        std::fs::write(&position_path, position.to_string()).unwrap();

        let loopback = "127.0.0.1".parse().unwrap();
        HostConfig {
            cluster: "test".to_owned(),
            cluster_id: "id".to_owned(),
            name: "n1".to_owned(),
            roles: vec![Role::Node],
            tiebreaker: false,
            address: loopback,
            second_address: None,
            data_dir: self.dir.path().to_owned(),
            pki: Pki { dir: self.dir.path().to_owned() },
            masters: vec![MasterAddress { name: "m1".to_owned(), id: 1, address: loopback }],
            joined: false,
            ports: Ports {
                peer: masters.first().map_or(1, |master| master.address.port()),
                node: free_port(),
                ..Ports::default()
            },
            network: NetworkConfig::default(),
            timing: Timing::default(),
            authentication: None,
            audit: None,
            scheduler: None,
            backup: None,
            image_dir: None,
            log_dir: None,
            kubelet_dir: Some(self.dir.path().join("kubelet")),
            insecure_registries: Vec::new(),
            registries: Default::default(),
            cgroup_parent: None,
            pod_pids_limit: None,
            kubelet: self.kubelet.clone(),
            static_pod_path: Some(self.dir.path().join("manifests")),
            static_pod_url: None,
            level_at_most: None,
            tenants_by_default: false,
            store_quota: None,
            alerts: Vec::new(),
            // The fake runtime writes no log files.
            logs: Some(raftsman_config::LogsConfig { enabled: Some(false), ..Default::default() }),
            encryption: Default::default(),
            vip: None,
            node_labels: Default::default(),
            taints: Vec::new(),
            provider_id: None,
        }
    }

    fn start_agent(&self, masters: &[&FakeMaster]) -> RunningAgent {
        let config = self.configure(masters);
        let port = config.ports.node;
        let deps = Dependencies {
            pods: self.pods.clone(),
            images: Arc::new(FakeImages),
            network: self.network.clone(),
            addresses: self.network.clone(),
            is_shutting_down: self.is_shutting_down,
        };

        let stop = CancellationToken::new();
        let logs = raftsman_logs::host::HostLogs::open(&config).unwrap();
        let task = tokio::spawn(Agent::run_with(config, deps, logs, stop.clone(), Arc::new(drop)));
        RunningAgent { stop, task, port }
    }

    async fn wait_for<T>(&mut self, mut matcher: impl FnMut(&Received) -> Option<T>) -> T {
        let first_match = async {
            loop {
                let message = self.received.recv().await.unwrap();
                if let Some(matched) = matcher(&message) {
                    return matched;
                }
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, first_match).await.expect("timed out waiting for a message from the node")
    }

    async fn wait_for_phase(&mut self, uid: &str, phase: &str) -> Value {
        self.wait_for(|message| match message {
            Received::Pod(pod_uid, status) if pod_uid == uid && status["phase"] == phase => Some(status.clone()),
            _ => None,
        })
        .await
    }
}

fn put_nodes(master: &FakeMaster) {
    let own =
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.1.0/24"}});
    master.put("nodes", "", "n1", own);
    let other = json!({"metadata": {"name": "n2"}, "spec": {"podCIDR": "10.244.2.0/24"},
        "status": {"addresses": [{"type": "InternalIP", "address": "10.89.0.12"}]}});
    master.put("nodes", "", "n2", other);
}

fn pod(uid: &str, extra: Value) -> Value {
    let mut container = json!({"name": "c", "image": "app:1", "imagePullPolicy": "IfNotPresent"});
    container.as_object_mut().unwrap().extend(extra.as_object().cloned().unwrap_or_default());
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": uid, "namespace": "default", "uid": uid},
        "spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 1, "containers": [container]}})
}

fn deleting(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    pod
}

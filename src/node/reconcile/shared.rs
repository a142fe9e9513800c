//! What all workers share.

use super::host_ports::HostPorts;
use super::isolation::Handed;
use crate::facts::Machine;
use crate::pressure::Pressure;
use crate::promise::{Fencing, Standing};
use crate::spec::{Facts, Resolver, choose};
use crate::stream::Outbox;
use crate::tokens::TokenClient;
use crate::volumes::{Host, KubeletDir};
use crate::world::World;
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::RwLock;
use raftsman_api::backend::Reach;
use raftsman_api::config::HostConfig;
use raftsman_network::border::Network;
use raftsman_proto::v1::EventReport;
use raftsman_runtime::border::{Images, Pods};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore, watch};

/// Creates and starts under way at the same time, on all pods.
const PARALLEL: usize = 8;

/// What programs on the host read.
const HOST: &str = "/etc/resolv.conf";
/// Where systemd-resolved says whom it asks itself.
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";

/// The host's resolvers as they are now.
pub fn host_resolv_conf() -> String {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    choose(read(HOST), || read(BEHIND_STUB))
}

/// Doors, desired state and facts.
pub struct Shared {
    /// Containers.
    pub pods: Arc<dyn Pods>,
    /// Images.
    pub images: Arc<dyn Images>,
    /// The machine's network.
    pub network: Arc<dyn Network>,
    /// What the masters told.
    pub world: Arc<RwLock<World>>,
    /// What they are told.
    pub outbox: Arc<Outbox>,
    /// Who we are.
    pub config: HostConfig,
    /// The machine.
    pub machine: Machine,
    /// The address of the cluster's resolver.
    pub cluster_dns: IpAddr,
    /// The node's network is configured.
    pub network_ready: watch::Sender<bool>,
    /// Why it is not.
    pub network_problem: watch::Sender<Option<String>>,
    /// Who drops what this host forwards for pods.
    pub network_blocked: watch::Sender<Option<String>>,
    /// What other nodes must know of this one's network.
    pub reach: watch::Sender<Reach>,
    /// The ports of this machine that lead to its pods.
    pub host_ports: watch::Sender<HostPorts>,
    /// What the network knows of network policies.
    pub isolated: Handed,
    /// The masters' object of this node has changed.
    pub own_node: Notify,
    /// Which pods are fenced.
    pub rule: Fencing,
    /// The row of renewals under which the node stands.
    pub standing: watch::Receiver<Standing>,
    /// The row of renewals since whose beginning the masters have told everything.
    pub told: watch::Sender<u32>,
    /// What the machine is short of.
    pub pressure: watch::Sender<Pressure>,
    /// The machine goes down.
    pub leaving: watch::Sender<bool>,
    /// Whether it does when the agent is told to end.
    pub goes_down: fn() -> bool,
    /// Bounds the work at the runtime's door.
    pub slots: Semaphore,
    /// What the machine has for volumes.
    pub volumes: Arc<Host>,
    /// Where pods' service accounts get their tokens.
    pub tokens: Arc<TokenClient>,
}

impl Shared {
    /// With the usual bound.
    pub fn slots() -> Semaphore {
        Semaphore::new(PARALLEL)
    }

    /// What a machine with this configuration has for volumes.
    pub fn volumes(config: &HostConfig) -> Arc<Host> {
        let kubelet = KubeletDir::new(config.kubelet_dir.clone());
        Arc::new(Host::new(config.data_dir.join("node").join("local-path"), kubelet))
    }

    /// Tells people of something about this machine.
    pub fn warn_of_node(&self, reason: &str, message: String) {
        let name = &self.config.name;
        let regarding = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Node".to_owned()),
            name: Some(name.clone()),
            uid: Some(name.clone()),
            ..ObjectReference::default()
        };
        self.warn_of(&regarding, reason, message);
    }

    /// Tells people of something about an object.
    pub fn warn_of(&self, regarding: &ObjectReference, reason: &str, message: String) {
        self.outbox.event(EventReport {
            regarding: serde_json::to_vec(regarding).unwrap_or_default().into(),
            r#type: "Warning".to_owned(),
            reason: reason.to_owned(),
            message,
        });
    }

    /// What resolvers there are now.
    pub fn resolver(&self) -> Resolver {
        let domain = self.config.network.domain.clone();
        Resolver { cluster: self.cluster_dns, domain, host: host_resolv_conf() }
    }

    /// What a pod with these addresses may ask of the machine.
    pub fn facts(&self, pod_ips: &[IpAddr]) -> Facts {
        Facts {
            host_ips: self.config.addresses(),
            pod_ips: pod_ips.to_vec(),
            memory: self.machine.memory,
            allocatable: crate::facts::allocatable(&self.machine, &self.config.kubelet),
        }
    }
}

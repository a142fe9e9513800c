//! A pod's interface, addresses and `hostPort` mappings.

use super::WorkerContext;
use super::handle::PodHandle;
use crate::network::{HostPortTable, PolicyEnforcer, host_ports, unserved_reason};
use crate::plan::{EventMessage, PodWorkerState, Retry};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::{HostConfig, PerFamily};
use raftsman_network::interface::{Network, NetworkError, PodInterface};
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods, RuntimeError};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug, thiserror::Error)]
enum AttachError {
    #[error("the pod has no network namespace")]
    NoNamespace,
    #[error("no IP address was assigned to the pod")]
    NoAddress,
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Connects the pod's sandbox to the node's network.
pub struct PodNetwork {
    handle: Arc<PodHandle>,
    config: Arc<HostConfig>,
    pods: Arc<dyn Pods>,
    network: Arc<dyn Network>,
    network_ready: watch::Receiver<bool>,
    policies: Arc<PolicyEnforcer>,
    host_ports: HostPortTable,

    /// The pod's IPs as last observed.
    addresses: Vec<IpAddr>,
}

impl PodNetwork {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            config: Arc::clone(&context.config),
            pods: Arc::clone(&context.pods),
            network: Arc::clone(&context.network),
            network_ready: context.network_ready.clone(),
            policies: Arc::clone(&context.policies),
            host_ports: context.host_ports.clone(),
            addresses: Vec::new(),
        }
    }

    /// Whether the node's network is configured.
    pub fn subscribe_ready(&self) -> watch::Receiver<bool> {
        self.network_ready.clone()
    }

    pub fn host_ips(&self) -> PerFamily<IpAddr> {
        self.config.addresses()
    }

    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The address to which probes and hooks connect.
    pub fn pod_ip(&self) -> Option<IpAddr> {
        self.addresses.first().copied()
    }

    pub fn update_addresses(&mut self, pod: &Pod, observed: Option<&ObservedPod>) {
        self.addresses = match observed {
            _ if uses_host_network(pod) => self.host_ips().iter().copied().collect(),
            Some(observed) => observed.addresses.clone(),
            None => Vec::new(),
        };
    }

    pub async fn attach(&self, state: &mut PodWorkerState, sandbox: Option<&ObservedPod>) {
        match self.try_attach(sandbox).await {
            Ok(()) => {
                state.attached = true;
                state.network_error = None;
            }
            Err(error) => {
                let error = error.to_string();
                self.handle.emit_event(&self.handle.current_pod(), None, EventMessage::sandbox_failed(&error));

                let last = state.network_error.as_ref();
                state.network_error = Some(Retry::next(last, Timestamp::now(), "FailedCreatePodSandBox", error));
            }
        }
    }

    async fn try_attach(&self, sandbox: Option<&ObservedPod>) -> Result<(), AttachError> {
        let sandbox = sandbox.ok_or(AttachError::NoNamespace)?;
        let netns = sandbox.netns.clone().ok_or(AttachError::NoNamespace)?;
        let interface = PodInterface { uid: self.handle.uid.clone(), netns, previous: sandbox.addresses.clone() };

        // Network policies must be in force before the pod's first packet.
        self.policies.apply().await?;
        let addresses = self.network.attach(&interface).await?;
        if addresses.is_empty() {
            return Err(AttachError::NoAddress);
        }

        if addresses != sandbox.addresses {
            self.pods.set_addresses(&self.handle.uid, &addresses).await?;
        }
        Ok(())
    }

    pub async fn detach(&self) -> Result<(), NetworkError> {
        self.network.detach(&self.handle.uid).await
    }

    /// Maps the pod's host ports to the addresses of `sandbox`, or removes the mappings if there is none.
    pub fn map_host_ports(&self, state: &mut PodWorkerState, pod: &Pod, sandbox: Option<&ObservedPod>) {
        let ports = sandbox.map(|sandbox| host_ports(pod, &sandbox.addresses)).unwrap_or_default();

        for port in &ports {
            if let Some(problem) = unserved_reason(port) {
                let key = (String::new(), "HostPortNotServed".to_owned(), u32::from(port.port));
                if state.emitted_events.insert(key) {
                    self.handle.emit_event(pod, None, EventMessage::host_port_not_served(problem));
                }
            }
        }

        self.host_ports.set(&self.handle.uid, ports);
    }
}

pub fn uses_host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

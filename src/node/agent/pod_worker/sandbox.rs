//! Creates, resizes, releases and removes a pod's sandbox.
//!
//! Mirrors Kubernetes' pkg/kubelet/kuberuntime/kuberuntime_sandbox.go.

use super::WorkerContext;
use super::devices::Devices;
use super::handle::PodHandle;
use super::network::{PodNetwork, uses_host_network};
use super::volumes::Volumes;
use crate::fencing::NodeFencing;
use crate::host_name::host_network_name;
use crate::logs::LogDrain;
use crate::plan::{EventMessage, PodWorkerState, Retry, sandbox_removed_key};
use crate::resolv_conf::host_resolv_conf;
use crate::spec::{DnsSettings, SpecError, check_handler, omitted_dns_entries, pod_spec};
use crate::tenant::default_pod_pids;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_node_host::pressure::pid_capacity;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::{ObjectCache, is_tenant_pod};
use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::{PodSpec, PodStatus as ObservedPod, Pods, Resize, RuntimeError};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Semaphore;

#[derive(Debug, thiserror::Error)]
enum CreateSandboxError {
    #[error(transparent)]
    Spec(#[from] SpecError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("the pod's supervisor does not respond")]
    Unresponsive,
}

/// What is released together with a sandbox.
#[derive(Clone, Copy)]
pub struct SandboxResources<'a> {
    pub network: &'a PodNetwork,
    pub volumes: &'a Volumes,
    pub devices: &'a Devices,
}

/// The runtime's operations on the pod as a whole.
pub struct Sandbox {
    handle: Arc<PodHandle>,
    config: Arc<HostConfig>,
    cache: Arc<RwLock<ObjectCache>>,
    pods: Arc<dyn Pods>,
    runtime_permits: Arc<Semaphore>,
    fencing: Arc<NodeFencing>,
    volumes: Arc<VolumeHost>,
    logs: Arc<LogDrain>,
    metrics: Arc<OperationMetrics>,
    cluster_dns: IpAddr,
}

impl Sandbox {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            config: Arc::clone(&context.config),
            cache: Arc::clone(&context.cache),
            pods: Arc::clone(&context.pods),
            runtime_permits: Arc::clone(&context.runtime_permits),
            fencing: Arc::clone(&context.fencing),
            volumes: Arc::clone(&context.volumes),
            logs: Arc::clone(&context.logs),
            metrics: Arc::clone(&context.metrics),
            cluster_dns: context.cluster_dns,
        }
    }

    pub async fn create(
        &self,
        state: &mut PodWorkerState,
        pod: &Pod,
        observed: Option<&ObservedPod>,
        network: &PodNetwork,
    ) {
        let created = self.try_create(pod, observed).await;
        self.metrics.record_sandbox_start(pod, created.is_ok());
        state.attached = false;

        match created {
            Ok(sandbox) => {
                state.sandbox_error = None;
                // Attach the network right away instead of waiting for the next plan.
                if !uses_host_network(pod) {
                    network.attach(state, Some(&sandbox)).await;
                }
            }
            Err(error) => {
                let error = error.to_string();
                self.handle.emit_event(pod, None, EventMessage::sandbox_failed(&error));

                let last = state.sandbox_error.as_ref();
                state.sandbox_error = Some(Retry::next(last, Timestamp::now(), "FailedCreatePodSandBox", error));
            }
        }
    }

    async fn try_create(&self, pod: &Pod, observed: Option<&ObservedPod>) -> Result<ObservedPod, CreateSandboxError> {
        let config = &self.config;
        let fenced = self.fencing.fences(pod);
        let is_tenant = is_tenant_pod(pod, &self.cache.read());
        let pids = config.pod_pids_limit.or(is_tenant.then(|| default_pod_pids(pid_capacity())));

        // A pod that already started here keeps its original spec, even if its RuntimeClass has changed.
        let spec = match observed {
            Some(observed) => observed.spec.clone(),
            None => {
                check_handler(pod, &self.cache.read(), &config.kubelet)?;

                let dns = self.dns_settings();
                for message in omitted_dns_entries(pod, &dns) {
                    self.handle.emit_event(pod, None, EventMessage::dns_entries_omitted(message));
                }

                // Not by the cached claims, which may have changed since the volumes were set up.
                let has_volume_lease =
                    self.volumes.replicated.as_ref().is_some_and(|manager| manager.pods().contains(&self.handle.uid));
                PodSpec {
                    has_volume_lease,
                    ..pod_spec(pod, &host_network_name(Path::new("/proc"), &config.name), pids, &dns, fenced)?
                }
            }
        };

        let _permit = self.runtime_permits.acquire().await;
        let sandbox = self.metrics.runtime_call("run_podsandbox", self.pods.create_pod(&spec)).await?;

        if sandbox.ready { Ok(sandbox) } else { Err(CreateSandboxError::Unresponsive) }
    }

    /// Returns the current cluster and host DNS settings.
    fn dns_settings(&self) -> DnsSettings {
        let domain = self.config.network.domain.clone();
        DnsSettings { cluster: self.cluster_dns, domain, host: host_resolv_conf() }
    }

    pub async fn resize(&self, state: &mut PodWorkerState, pod: &Pod, resize: &Resize) {
        let resize = self.pods.resize_pod(&self.handle.uid, resize);
        let resized = self.metrics.runtime_call("update_container", resize).await;

        let last = state.resize_error.take();
        if let Err(error) = resized {
            let error = error.to_string();
            if last.as_ref().is_none_or(|last| last.message != error) {
                self.handle.emit_event(pod, None, EventMessage::resize_error(&error));
            }
            state.resize_error = Some(Retry::next(last.as_ref(), Timestamp::now(), "Error", error));
        }
    }

    /// Releases the pod's resources but keeps its records.
    pub async fn release(&self, state: &mut PodWorkerState, pod: &Pod, resources: SandboxResources<'_>) {
        let mut errors = Vec::new();
        if let Err(error) = resources.network.detach().await {
            errors.push(error.to_string());
        }
        errors.extend(self.tear_down(resources, "stop_podsandbox", self.pods.release_pod(&self.handle.uid)).await);
        state.attached = false;

        if errors.is_empty() {
            state.release_error = None;
            return;
        }

        let error = errors.join("; ");
        self.handle.emit_event(pod, None, EventMessage::failed_kill(&error));
        state.release_error = Some(Retry::next(state.release_error.as_ref(), Timestamp::now(), "FailedKillPod", error));
    }

    pub async fn remove(&self, state: &mut PodWorkerState, pod: &Pod, resources: SandboxResources<'_>) {
        let mut errors = Vec::new();
        if let Err(error) = resources.network.detach().await {
            errors.push(error.to_string());
        }
        self.logs.drain(pod).await;
        errors.extend(self.tear_down(resources, "remove_podsandbox", self.pods.remove_pod(&self.handle.uid)).await);

        if errors.is_empty() {
            state.removal_error = None;
            state.emitted_events.insert(sandbox_removed_key());
            return;
        }

        let error = errors.join("; ");
        self.handle.emit_event(pod, None, EventMessage::failed_kill(&error));
        state.removal_error = Some(Retry::next(state.removal_error.as_ref(), Timestamp::now(), "FailedKillPod", error));
    }

    /// Runs `stop_sandbox`, then releases the pod's volumes and devices. Returns the errors.
    async fn tear_down(
        &self,
        resources: SandboxResources<'_>,
        operation: &'static str,
        stop_sandbox: impl Future<Output = Result<(), RuntimeError>>,
    ) -> Vec<String> {
        if let Err(error) = resources.volumes.unfence().await {
            return vec![error.to_string()];
        }

        // Checked first: work that ends during the teardown may also recreate what that has removed.
        let has_background_work = resources.volumes.has_background_work();

        let mut errors = Vec::new();
        match self.metrics.runtime_call(operation, stop_sandbox).await {
            Ok(()) | Err(RuntimeError::NotFound(_)) => {}
            Err(error) => {
                self.volumes.replicated.iter().for_each(|manager| manager.give_up_on(&self.handle.uid));
                errors.push(error.to_string());
            }
        }

        // A process that could not be killed may still use its devices.
        if errors.is_empty() {
            errors.extend(resources.devices.release().await.err().map(|error| error.to_string()));
        }

        errors.extend(resources.volumes.tear_down().await);
        if has_background_work && errors.is_empty() {
            resources.volumes.clean_up_after_background_work();
        }

        errors
    }
}

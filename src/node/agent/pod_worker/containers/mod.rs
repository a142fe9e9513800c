//! Starts, stops and removes the instances of a pod's containers.
//!
//! Mirrors Kubernetes' pkg/kubelet/kuberuntime/kuberuntime_container.go.

mod env_files;
mod hooks;

pub use hooks::Hooks;

use super::devices::Devices;
use super::downward::DownwardSource;
use super::fencing::Fencing;
use super::handle::PodHandle;
use super::probes::Probes;
use super::volumes::Volumes;
use super::{WorkerContext, WorkerEvent};
use crate::logs::LogDrain;
use crate::plan::{
    BackoffKey, CONTAINER_REMOVED_KEY, EventMessage, FailedStart, ImageState, PendingStop, PodWorkerState, Retry,
    StopCause, crash_streak, instances,
};
use crate::span::spawn_in_span;
use crate::spec::{SpecError, app_armor_or_default, container_spec, environment};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::RwLock;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::Containers;
use raftsman_node_objects::time::saturating_add;
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods, ResolvedImage, RuntimeError};
use raftsman_util::panic_guard::try_catch_async;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Why a container instance could not be created.
enum CreateContainerError {
    /// `CreateContainerConfigError`.
    Config(String),
    /// Reported as `CreateContainerError`; the same attempt is retried.
    Transient(String),
    /// The instance failed to start, which counts as an attempt.
    Failed(String),
    /// The image was removed after it was resolved.
    ImageMissing,
}

impl From<SpecError> for CreateContainerError {
    fn from(error: SpecError) -> Self {
        Self::Config(error.to_string())
    }
}

/// The instance of a container to which an action applies.
pub struct ContainerInstance<'a> {
    pub pod: &'a Arc<Pod>,
    pub name: &'a str,
    pub attempt: u32,
    /// The address to which its hooks connect.
    pub pod_ip: Option<IpAddr>,
}

/// What a container needs from the rest of its pod in order to start.
pub struct StartResources<'a> {
    pub addresses: &'a [IpAddr],
    pub volumes: &'a mut Volumes,
    pub devices: &'a Devices,
    pub fencing: &'a Fencing,
}

pub struct StopRequest {
    pub grace: Duration,
    /// The text of the `Killing` Event.
    pub message: String,
    pub cause: StopCause,
}

/// The runtime's operations on single containers.
pub struct ContainerRunner {
    handle: Arc<PodHandle>,
    cache: Arc<RwLock<ObjectCache>>,
    pods: Arc<dyn Pods>,
    runtime_permits: Arc<Semaphore>,
    logs: Arc<LogDrain>,
    metrics: Arc<OperationMetrics>,
    downward: DownwardSource,

    has_app_armor: bool,
    hooks: Hooks,
}

impl ContainerRunner {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            cache: Arc::clone(&context.cache),
            pods: Arc::clone(&context.pods),
            runtime_permits: Arc::clone(&context.runtime_permits),
            logs: Arc::clone(&context.logs),
            metrics: Arc::clone(&context.metrics),
            downward: DownwardSource::new(context),
            has_app_armor: context.machine.app_armor,
            hooks: Hooks::new(context, handle),
        }
    }

    pub async fn start(
        &self,
        state: &mut PodWorkerState,
        instance: &ContainerInstance<'_>,
        observed: Option<&ObservedPod>,
        resources: StartResources<'_>,
    ) {
        let ContainerInstance { pod, name, attempt, .. } = *instance;
        let Some((_, container)) = Containers::find(pod, name) else {
            return;
        };
        let Some(ImageState::Present(image)) = state.images.get(name).cloned() else {
            return;
        };

        let streak = instances(observed, state, name).first().map_or(0, |run| crash_streak(state, container, run));
        let fencing = resources.fencing.for_volumes(state, pod, observed);
        let created = match resources.volumes.fence(state, pod, &fencing).await {
            Ok(()) => self.create(state, instance, container, &image, resources).await,
            Err(error) => Err(CreateContainerError::Transient(error.to_string())),
        };

        let now = Timestamp::now();
        let container_state = state.container_mut(name);
        match created {
            Ok(()) => {
                container_state.create_error = None;
                container_state.unhealthy = None;
                container_state.replaced = None;
                container_state.crash_streak = streak;
                container_state.backoff_key = Some(BackoffKey::of(container));
                container_state.pending_post_start = None;
                container_state.images.retain(|run, _| run.saturating_add(1) >= attempt);
                container_state.images.insert(attempt, container.image.clone().unwrap_or_default());
                container_state.failed_starts.retain(|failed| failed.attempt.saturating_add(1) >= attempt);

                // The next instance resolves its image again.
                state.images.remove(name);
                self.handle.emit_event(pod, Some(name), EventMessage::created(name));
                self.handle.emit_event(pod, Some(name), EventMessage::started(name));
                self.hooks.run_post_start(state, instance, container);
            }
            Err(CreateContainerError::Failed(error)) => {
                container_state.create_error = None;
                container_state.crash_streak = streak;
                container_state.backoff_key = Some(BackoffKey::of(container));
                container_state.failed_starts.retain(|failed| failed.attempt.saturating_add(1) >= attempt);
                container_state.failed_starts.push(FailedStart { attempt, at: now, message: error.clone() });

                state.images.remove(name);
                self.handle.emit_event(pod, Some(name), EventMessage::failed(&error));
            }
            Err(CreateContainerError::Config(error)) => {
                self.record_create_error(state, pod, name, "CreateContainerConfigError", error)
            }
            Err(CreateContainerError::Transient(error)) => {
                self.record_create_error(state, pod, name, "CreateContainerError", error)
            }
            // The next plan resolves the image again and pulls it.
            Err(CreateContainerError::ImageMissing) => {
                state.images.remove(name);
            }
        }
    }

    fn record_create_error(&self, state: &mut PodWorkerState, pod: &Pod, name: &str, reason: &str, error: String) {
        self.handle.emit_event(pod, Some(name), EventMessage::failed(&error));
        let container_state = state.container_mut(name);
        container_state.create_error =
            Some(Retry::next(container_state.create_error.as_ref(), Timestamp::now(), reason, error));
    }

    async fn create(
        &self,
        state: &mut PodWorkerState,
        instance: &ContainerInstance<'_>,
        container: &Container,
        image: &ResolvedImage,
        resources: StartResources<'_>,
    ) -> Result<(), CreateContainerError> {
        let ContainerInstance { pod, attempt, .. } = *instance;
        let StartResources { addresses, volumes, devices, .. } = resources;

        let facts = self.downward.info(addresses);
        let files = env_files::read(self.pods.as_ref(), &self.handle.uid, container).await?;
        let env = environment(pod, container, &self.cache.read(), &files, &facts)?;
        for (source, names) in &env.skipped {
            self.handle.emit_event(pod, None, EventMessage::invalid_env_names(names, source));
        }

        let env = Arc::new(env);
        let bound = volumes.resolve_mounts(state, pod, container, &env).await;
        let bound = bound.map_err(|error| CreateContainerError::Config(error.to_string()))?;

        let mut spec = container_spec(pod, container, attempt, image, &env, bound, &facts)?;
        let mut volume_groups = raftsman_node_volumes::volume_groups(pod, &self.cache.read());
        volume_groups.retain(|group| !spec.security.supplemental_groups.contains(group));
        spec.security.supplemental_groups.extend(volume_groups);

        let added = devices.add_to_spec(pod, container, &mut spec).await;
        added.map_err(|error| CreateContainerError::Transient(error.to_string()))?;
        if self.has_app_armor {
            spec.security.app_armor = app_armor_or_default(pod, container);
        }

        let _permit = self.runtime_permits.acquire().await;
        let operations = &self.metrics;
        let started =
            operations.runtime_call("start_container", self.pods.start_container(&self.handle.uid, &spec)).await;
        operations.record_container_start(pod, &container.name, attempt, started.is_ok());

        match started {
            Ok(_) => Ok(()),
            Err(RuntimeError::RunsAsRoot(error)) => Err(CreateContainerError::Config(error)),
            Err(RuntimeError::Invalid(error)) => Err(CreateContainerError::Failed(error)),
            Err(RuntimeError::ImageAbsent(_)) => Err(CreateContainerError::ImageMissing),
            Err(error) => Err(CreateContainerError::Transient(error.to_string())),
        }
    }

    pub fn run_pre_stop(
        &mut self,
        state: &mut PodWorkerState,
        instance: &ContainerInstance<'_>,
        timeout: Duration,
        probes: &mut Probes,
    ) {
        self.hooks.run_pre_stop(state, instance, timeout, probes);
    }

    /// Runs the `preStop` hook and then stops the instance, both in the background.
    pub fn stop(
        &mut self,
        state: &mut PodWorkerState,
        instance: &ContainerInstance<'_>,
        request: StopRequest,
        probes: &mut Probes,
    ) {
        let ContainerInstance { pod, name, attempt, .. } = *instance;
        let StopRequest { grace, message, cause } = request;

        let now = Timestamp::now();
        let kill_at = saturating_add(now, grace);
        if cause == StopCause::PodTermination {
            state.terminating_since.get_or_insert(now);
        }

        let container_state = state.container_mut(name);
        if cause == StopCause::Replaced {
            container_state.replaced = Some(attempt);
        }
        // Probes begin only after the `postStart` hook, whose failure has the same cause.
        if cause == StopCause::Unhealthy && container_state.pending_post_start != Some(attempt) {
            container_state.stopped_by_probe = Some(attempt);
        }
        let previous = container_state.stop.replace(PendingStop { attempt, kill_at });

        probes.stop_liveness_and_startup(name);
        if previous.is_none_or(|stop| stop.attempt != attempt) {
            self.handle.emit_event(pod, Some(name), EventMessage::killing(message));
        }

        let pods = Arc::clone(&self.pods);
        let uid = self.handle.uid.clone();
        let waker = self.handle.waker.clone();

        if !grace.is_zero() {
            self.hooks.run_pre_stop(state, instance, grace, probes);
        }
        let hook_finished = self.hooks.pre_stop_finished(name);

        let operations = Arc::clone(&self.metrics);
        let pod = Arc::clone(pod);
        let name = name.to_owned();
        let emit = self.handle.event_emitter();

        spawn_in_span(async move {
            let stop = async {
                let start = Instant::now();
                if let Some(finished) = hook_finished {
                    // The hook's task reports its own failure or timeout.
                    let _ = tokio::time::timeout(grace, finished.cancelled()).await;
                }

                let remaining = grace.saturating_sub(start.elapsed());
                // As upstream: the container gets two seconds, however long the hook took.
                let remaining = if grace.is_zero() { remaining } else { remaining.max(Duration::from_secs(2)) };
                match operations.runtime_call("stop_container", pods.stop_container(&uid, &name, remaining)).await {
                    Ok(()) | Err(RuntimeError::NotFound(_)) => None,
                    Err(error) => Some(error.to_string()),
                }
            };

            let error = try_catch_async(stop).await.unwrap_or_else(|panic| {
                Some(panic.record("pod-worker", format!("stopping container {name}")).to_string())
            });
            if let Some(error) = &error {
                emit(&pod, None, EventMessage::failed_kill(error));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }

            let _ = waker.send(WorkerEvent::Stopped { container: name, attempt, error }).await;
        });
    }

    pub fn on_stopped(state: &mut PodWorkerState, container: &str, attempt: u32, error: Option<String>) {
        state.container_mut(container).stop.take_if(|stop| stop.attempt == attempt);

        if let Some(error) = error {
            tracing::warn!(container, error, "failed to stop container");
        }
    }

    /// Removes an old instance once its logs are collected. A failure is not retried.
    pub async fn remove(&self, state: &mut PodWorkerState, instance: &ContainerInstance<'_>) {
        let ContainerInstance { pod, name: container, attempt, .. } = *instance;
        state.emitted_events.insert((container.to_owned(), CONTAINER_REMOVED_KEY.to_owned(), attempt));
        self.logs.drain(pod).await;

        let remove = self.pods.remove_container(&self.handle.uid, container, attempt);
        if let Err(error) = self.metrics.runtime_call("remove_container", remove).await {
            tracing::warn!(container, attempt, %error, "failed to remove old container instance");
        }
    }
}

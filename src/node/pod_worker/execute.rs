//! Executes planned actions and records their results in the worker state.

use super::worker::{DesiredPod, Worker, WorkerEvent};
use crate::plan::{
    BackoffKey, CONTAINER_REMOVED_KEY, EventMessage, FailedStart, ImageState, PodAction, Retry, crash_streak, instances,
};
use crate::span::spawn_in_span;
use crate::spec::{check_handler, container_spec, environment, pod_spec};
use crate::tenant::default_pod_pids;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_network::interface::PodInterface;
use raftsman_node_host::pressure::pid_capacity;
use raftsman_node_objects::cache::is_tenant_pod;
use raftsman_node_objects::pod::{Containers, SpecError};
use raftsman_runtime::interface::{AppArmor, PodStatus as ObservedPod, ResolvedImage, RuntimeError};
use raftsman_util::panic_guard::try_catch_async;
use std::sync::Arc;
use std::time::Duration;

const POST_START_TIMEOUT: Duration = Duration::from_secs(600);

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
        Self::Config(error.0)
    }
}

impl Worker {
    pub(super) async fn execute(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>, action: PodAction) {
        let pod = &desired.pod;
        let operations = Arc::clone(&self.context.metrics);

        match action {
            PodAction::SetUpVolumes => self.set_up_volumes(pod, observed),
            PodAction::CreateSandbox => self.create_sandbox(pod, observed).await,
            PodAction::AttachNetwork => self.attach_network(observed).await,
            PodAction::EnsureImage { container } => self.ensure_image(pod, container),
            PodAction::Start { container, attempt } => self.start(pod, observed, &container, attempt).await,
            PodAction::RunPreStop { container, attempt, timeout } => {
                self.start_pre_stop(pod, &container, attempt, timeout);
            }
            PodAction::Stop { container, attempt, grace, message, cause } => {
                self.stop(pod, container, attempt, grace, message, cause);
            }
            PodAction::Resize(resize) => {
                let resize = self.context.pods.resize_pod(&self.uid, &resize);
                let resized = operations.runtime_call("update_container", resize).await;
                match resized {
                    Ok(()) => self.state.resize_error = None,
                    Err(error) => {
                        let last = self.state.resize_error.take();
                        let error = error.to_string();
                        if last.as_ref().is_none_or(|last| last.message != error) {
                            self.emit_event(pod, None, EventMessage::resize_error(&error));
                        }
                        self.state.resize_error = Some(Retry::next(last.as_ref(), Timestamp::now(), "Error", error));
                    }
                }
            }
            PodAction::RemoveContainer { container, attempt } => {
                self.state.emitted_events.insert((container.clone(), CONTAINER_REMOVED_KEY.to_owned(), attempt));
                self.context.logs.drain(pod).await;

                let remove = self.context.pods.remove_container(&self.uid, &container, attempt);
                if let Err(error) = operations.runtime_call("remove_container", remove).await {
                    tracing::warn!(container, attempt, %error, "failed to remove old container instance");
                }
            }
            PodAction::RequestGrant { epoch } => self.request_grant(pod, epoch),
            PodAction::Admit { epoch } => self.admit(pod, epoch).await,
            PodAction::Release => self.release(pod).await,
            PodAction::RemoveSandbox => self.remove_sandbox(pod).await,
            PodAction::ReportRemoved => {
                if !desired.orphan {
                    self.report_removed(pod);
                }
                self.state.removal_reported = true;
            }
            PodAction::EmitEvent { event, key } => {
                self.state.emitted_events.insert(key);
                self.emit(pod, event);
            }
            PodAction::MarkTerminal { reason, message } => self.state.terminal = Some((reason, message)),
        }
    }

    async fn create_sandbox(&mut self, pod: &Pod, observed: Option<&ObservedPod>) {
        let config = &self.context.config;
        let fenced = self.context.fencing.fences(pod);
        let is_tenant = is_tenant_pod(pod, &self.context.cache.read());
        let pids = config.pod_pids_limit.or(is_tenant.then(|| default_pod_pids(pid_capacity())));

        // A pod that already started here keeps its original spec, even if its RuntimeClass has changed.
        let spec = match observed {
            Some(observed) => Ok(observed.spec.clone()),
            None => check_handler(pod, &self.context.cache.read(), &config.kubelet)
                .and_then(|()| pod_spec(pod, &config.name, pids, &self.context.dns_settings(), fenced)),
        };

        let created = match spec {
            Ok(spec) => {
                let _slot = self.context.runtime_permits.acquire().await;
                let create = self.context.pods.create_pod(&spec);
                match self.context.metrics.runtime_call("run_podsandbox", create).await {
                    Ok(created) if created.ready => Ok(created),
                    Ok(_) => Err("the pod's supervisor does not respond".to_owned()),
                    Err(error) => Err(error.to_string()),
                }
            }
            Err(error) => Err(error.to_string()),
        };

        self.context.metrics.record_sandbox_start(pod, created.is_ok());
        self.state.attached = false;
        let sandbox = match created {
            Ok(sandbox) => sandbox,
            Err(error) => {
                self.emit_event(pod, None, EventMessage::sandbox_failed(&error));
                let retry =
                    Retry::next(self.state.sandbox_error.as_ref(), Timestamp::now(), "FailedCreatePodSandBox", error);
                self.state.sandbox_error = Some(retry);
                return;
            }
        };

        self.state.sandbox_error = None;
        // Attach the network right away instead of waiting for the next plan.
        if !pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false) {
            self.attach_network(Some(&sandbox)).await;
        }
    }

    async fn attach_network(&mut self, observed: Option<&ObservedPod>) {
        let previous = observed.map(|observed| observed.addresses.clone()).unwrap_or_default();

        let attached = match observed.and_then(|observed| observed.netns.clone()) {
            Some(netns) => {
                let interface = PodInterface { uid: self.uid.clone(), netns, previous: previous.clone() };
                // Network policies must be in force before the pod's first packet.
                let attached = match self.context.policies.apply().await {
                    Ok(()) => self.context.network.attach(&interface).await,
                    Err(error) => Err(error),
                };
                attached.map_err(|error| error.to_string())
            }
            None => Err("the pod has no network namespace".to_owned()),
        };

        let result = match attached {
            Ok(addresses) if addresses.is_empty() => Err("no IP address was assigned to the pod".to_owned()),
            Ok(addresses) if addresses == previous => Ok(()),
            Ok(addresses) => {
                self.context.pods.set_addresses(&self.uid, &addresses).await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error),
        };

        match result {
            Ok(()) => (self.state.attached, self.state.network_error) = (true, None),
            Err(error) => {
                let pod = Arc::clone(&self.desired.borrow().pod);
                self.emit_event(&pod, None, EventMessage::sandbox_failed(&error));
                let last = self.state.network_error.as_ref();
                self.state.network_error = Some(Retry::next(last, Timestamp::now(), "FailedCreatePodSandBox", error));
            }
        }
    }

    async fn start(&mut self, pod: &Arc<Pod>, observed: Option<&ObservedPod>, name: &str, attempt: u32) {
        let Some((_, container)) = Containers::find(pod, name) else {
            return;
        };
        let Some(ImageState::Present(image)) = self.state.images.get(name).cloned() else {
            return;
        };

        let streak =
            instances(observed, &self.state, name).first().map_or(0, |run| crash_streak(&self.state, container, run));
        let created = match self.fence_volumes(pod, observed).await {
            Ok(()) => self.create_container(pod, container, attempt, &image).await,
            Err(error) => Err(CreateContainerError::Transient(error.0)),
        };

        let now = Timestamp::now();
        let state = self.state.container_mut(name);
        match created {
            Ok(()) => {
                state.create_error = None;
                state.unhealthy = None;
                state.replaced = None;
                state.crash_streak = streak;
                state.backoff_key = Some(BackoffKey::of(container));
                state.pending_post_start = None;
                state.images.retain(|run, _| run.saturating_add(1) >= attempt);
                state.images.insert(attempt, container.image.clone().unwrap_or_default());
                state.failed_starts.retain(|failed| failed.attempt.saturating_add(1) >= attempt);

                // The next instance resolves its image again.
                self.state.images.remove(name);
                self.emit_event(pod, Some(name), EventMessage::created(name));
                self.emit_event(pod, Some(name), EventMessage::started(name));
                self.post_start(pod, container, attempt);
            }
            Err(CreateContainerError::Failed(error)) => {
                state.create_error = None;
                state.crash_streak = streak;
                state.backoff_key = Some(BackoffKey::of(container));
                state.failed_starts.retain(|failed| failed.attempt.saturating_add(1) >= attempt);
                state.failed_starts.push(FailedStart { attempt, at: now, message: error.clone() });

                self.state.images.remove(name);
                self.emit_event(pod, Some(name), EventMessage::failed(&error));
            }
            Err(CreateContainerError::Config(error)) => {
                self.record_create_error(pod, name, "CreateContainerConfigError", error)
            }
            Err(CreateContainerError::Transient(error)) => {
                self.record_create_error(pod, name, "CreateContainerError", error)
            }
            // The next plan resolves the image again and pulls it.
            Err(CreateContainerError::ImageMissing) => drop(self.state.images.remove(name)),
        }
    }

    /// Runs the `postStart` hook, if any, in the background. The pod's later containers wait for it.
    fn post_start(&mut self, pod: &Arc<Pod>, container: &Container, attempt: u32) {
        let Some(hook) = super::hooks::post_start(container) else {
            return;
        };

        self.state.container_mut(&container.name).pending_post_start = Some(attempt);

        let pods = Arc::clone(&self.context.pods);
        let uid = self.uid.clone();
        let waker = self.event_sender.clone();
        let emit = self.event_emitter();
        let pod = Arc::clone(pod);
        let name = container.name.clone();
        let address = self.addresses.first().copied();

        spawn_in_span(async move {
            let hook = super::hooks::run(pods.as_ref(), &uid, &name, address, &hook, POST_START_TIMEOUT);
            let result = try_catch_async(hook)
                .await
                .unwrap_or_else(|panic| Err(panic.record("pod-worker", "running a postStart hook").to_string()));
            if let Err(error) = &result {
                emit(&pod, Some(&name), EventMessage::hook_failed("PostStartHook", error));
            }
            let _ = waker
                .send(WorkerEvent::PostStartFinished { container: name, attempt, succeeded: result.is_ok() })
                .await;
        });
    }

    fn record_create_error(&mut self, pod: &Pod, name: &str, reason: &str, error: String) {
        self.emit_event(pod, Some(name), EventMessage::failed(&error));
        let state = self.state.container_mut(name);
        state.create_error = Some(Retry::next(state.create_error.as_ref(), Timestamp::now(), reason, error));
    }

    async fn create_container(
        &mut self,
        pod: &Arc<Pod>,
        container: &Container,
        attempt: u32,
        image: &ResolvedImage,
    ) -> Result<(), CreateContainerError> {
        let facts = self.context.downward_info(&self.addresses);
        let files = self.env_files(container).await?;
        let env = environment(pod, container, &self.context.cache.read(), &files, &facts)?;
        for (source, names) in &env.skipped {
            self.emit_event(pod, None, EventMessage::invalid_env_names(names, source));
        }

        let env = Arc::new(env);
        let bound =
            self.resolve_mounts(pod, container, &env).await.map_err(|error| CreateContainerError::Config(error.0))?;
        let mut spec = container_spec(pod, container, attempt, image, &env, bound, &facts)?;
        self.add_devices(pod, container, &mut spec).await.map_err(CreateContainerError::Transient)?;
        if attempt == 0 && spec.security.app_armor == Some(AppArmor::RuntimeDefault) && !self.context.machine.app_armor
        {
            self.emit_event(pod, Some(&container.name), EventMessage::no_app_armor());
        }

        let _slot = self.context.runtime_permits.acquire().await;
        let operations = &self.context.metrics;
        let started =
            operations.runtime_call("start_container", self.context.pods.start_container(&self.uid, &spec)).await;
        operations.record_container_start(pod, &container.name, attempt, started.is_ok());

        match started {
            Ok(_) => Ok(()),
            Err(RuntimeError::RunsAsRoot(error)) => Err(CreateContainerError::Config(error)),
            Err(RuntimeError::Invalid(error)) => Err(CreateContainerError::Failed(error)),
            Err(RuntimeError::ImageAbsent(_)) => Err(CreateContainerError::ImageMissing),
            Err(error) => Err(CreateContainerError::Transient(error.to_string())),
        }
    }
}

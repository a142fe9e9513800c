//! Container lifecycle hooks: `preStop` and `postStart`.
//!
//! Mirrors Kubernetes' pkg/kubelet/lifecycle/handlers.go.

use super::ContainerInstance;
use crate::plan::{EventMessage, PodWorkerState};
use crate::pod_worker::handle::PodHandle;
use crate::pod_worker::network::uses_host_network;
use crate::pod_worker::probes::Probes;
use crate::pod_worker::{WorkerContext, WorkerEvent};
use crate::probe::{HookOutcome, ProbeTarget, resolve_target, run_hook};
use crate::span::spawn_in_span;
use k8s_openapi::api::core::v1::{Container, LifecycleHandler, Pod, Probe};
use raftsman_node_objects::pod::Containers;
use raftsman_node_objects::time::duration_from_secs;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::try_catch_async;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Runs the hooks of the pod's containers in the background.
pub struct Hooks {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,

    host_ip: IpAddr,
    /// For each container, a token that is cancelled when its latest `preStop` hook has finished.
    pre_stop_finished: BTreeMap<String, CancellationToken>,
}

impl Hooks {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            host_ip: context.config.address,
            pre_stop_finished: BTreeMap::new(),
        }
    }

    /// Runs the `postStart` hook, if any, in the background. The pod's later containers wait for it. As with the
    /// kubelet, it has no time limit.
    pub fn run_post_start(&self, state: &mut PodWorkerState, instance: &ContainerInstance<'_>, container: &Container) {
        let ContainerInstance { pod, attempt, pod_ip, .. } = *instance;
        let Some(hook) = post_start(container) else {
            return;
        };

        state.container_mut(&container.name).pending_post_start = Some(attempt);

        let pods = Arc::clone(&self.pods);
        let uid = self.handle.uid.clone();
        let waker = self.handle.waker.clone();
        let emit = self.handle.event_emitter();
        let pod = Arc::clone(pod);
        let name = container.name.clone();

        spawn_in_span(async move {
            let result = tokio::select! {
                result = try_catch_async(run(pods.as_ref(), &uid, &name, pod_ip, &hook)) => result,
                // The pod has been removed.
                () = waker.closed() => return,
            };

            let result =
                result.unwrap_or_else(|panic| Err(panic.record("pod-worker", "running a postStart hook").to_string()));
            if let Some(event) = event("PostStartHook", &result) {
                emit(&pod, Some(&name), event);
            }
            let _ = waker
                .send(WorkerEvent::PostStartFinished { container: name, attempt, succeeded: result.is_ok() })
                .await;
        });
    }

    pub fn on_post_start_finished(state: &mut PodWorkerState, container: &str, attempt: u32) {
        state.container_mut(container).pending_post_start.take_if(|pending| *pending == attempt);
    }

    /// Marks the instance to be killed.
    pub fn on_post_start_failed(state: &mut PodWorkerState, container: &str, attempt: u32) {
        state.container_mut(container).unhealthy = Some((attempt, "FailedPostStartHook".to_owned(), None));
    }

    /// Starts the container's `preStop` hook in the background, at most once for each instance.
    pub fn run_pre_stop(
        &mut self,
        state: &mut PodWorkerState,
        instance: &ContainerInstance<'_>,
        timeout: Duration,
        probes: &mut Probes,
    ) {
        let ContainerInstance { pod, name, attempt, pod_ip } = *instance;
        let Some(hook) = pre_stop(pod, name) else { return };
        if state.container_mut(name).pre_stop_started.replace(attempt) == Some(attempt) {
            return;
        }

        probes.stop_liveness_and_startup(name);
        let finished = CancellationToken::new();
        self.pre_stop_finished.insert(name.to_owned(), finished.clone());

        let pods = Arc::clone(&self.pods);
        let pod = Arc::clone(pod);
        let uid = self.handle.uid.clone();
        let name = name.to_owned();
        let address = pod_ip.or(uses_host_network(&pod).then_some(self.host_ip));
        let emit = self.handle.event_emitter();

        spawn_in_span(async move {
            let hook = run_within(timeout, pods.as_ref(), &uid, &name, address, &hook);
            let result = try_catch_async(hook).await.unwrap_or_else(|panic| {
                Err(panic.record("pod-worker", format!("running the preStop hook of container {name}")).to_string())
            });

            if let Some(event) = event("PreStopHook", &result) {
                emit(&pod, Some(&name), event);
            }
            finished.cancel();
        });
    }

    /// A token that is cancelled when the container's latest `preStop` hook has finished.
    pub fn pre_stop_finished(&self, container: &str) -> Option<CancellationToken> {
        self.pre_stop_finished.get(container).cloned()
    }
}

fn event(hook: &'static str, result: &Result<HookOutcome, String>) -> Option<EventMessage> {
    match result {
        Ok(HookOutcome::AsWritten) => None,
        Ok(HookOutcome::HttpFallback(host)) => Some(EventMessage::hook_fell_back(host)),
        Err(error) => Some(EventMessage::hook_failed(hook, error)),
    }
}

enum Hook {
    /// An exec, HTTP or TCP action, or the error from resolving it.
    Action(Result<ProbeTarget, String>),
    Sleep(Duration),
}

fn from_handler(container: &Container, handler: &LifecycleHandler) -> Hook {
    if let Some(sleep) = &handler.sleep {
        return Hook::Sleep(duration_from_secs(sleep.seconds));
    }
    let probe = Probe {
        exec: handler.exec.clone(),
        http_get: handler.http_get.clone(),
        tcp_socket: handler.tcp_socket.clone(),
        ..Probe::default()
    };
    Hook::Action(resolve_target(container, &probe))
}

/// The hook to run before the container is stopped.
fn pre_stop(pod: &Pod, name: &str) -> Option<Hook> {
    let (_, container) = Containers::find(pod, name)?;
    Some(from_handler(container, container.lifecycle.as_ref()?.pre_stop.as_ref()?))
}

/// The hook to run after the container was started.
fn post_start(container: &Container) -> Option<Hook> {
    Some(from_handler(container, container.lifecycle.as_ref()?.post_start.as_ref()?))
}

async fn run(
    pods: &dyn Pods,
    uid: &str,
    name: &str,
    address: Option<IpAddr>,
    hook: &Hook,
) -> Result<HookOutcome, String> {
    match hook {
        Hook::Sleep(duration) => {
            tokio::time::sleep(*duration).await;
            Ok(HookOutcome::AsWritten)
        }
        Hook::Action(Err(error)) => Err(error.clone()),
        Hook::Action(Ok(target)) => run_hook(pods, uid, name, address, target).await.map_err(|error| error.to_string()),
    }
}

/// Runs the hook for at most `limit`. A sleep that is cut short has not failed.
async fn run_within(
    limit: Duration,
    pods: &dyn Pods,
    uid: &str,
    name: &str,
    address: Option<IpAddr>,
    hook: &Hook,
) -> Result<HookOutcome, String> {
    match tokio::time::timeout(limit, run(pods, uid, name, address, hook)).await {
        Ok(result) => result,
        Err(_) if matches!(hook, Hook::Sleep(_)) => Ok(HookOutcome::AsWritten),
        Err(_) => Err(format!("timed out after {limit:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakePods;
    use serde_json::json;
    use std::pin::pin;

    #[tokio::test(start_paused = true)]
    async fn a_post_start_hook_may_take_a_day() {
        let container = json!({"name": "c", "lifecycle": {"postStart": {"exec": {"command": ["download"]}}}});
        let container: Container = serde_json::from_value(container).unwrap();
        let hook = post_start(&container).unwrap();

        let pods = FakePods::new();
        let downloading = pods.exec_gate.lock().await;
        let mut running = pin!(run(&pods, "u", "c", None, &hook));
        assert!(tokio::time::timeout(Duration::from_secs(86_400), &mut running).await.is_err());

        drop(downloading);
        assert_eq!(running.await.err(), None);
    }
}

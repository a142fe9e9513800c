//! Graceful node shutdown: stops ordinary pods, then critical ones, and reports their status before the agent exits.
//!
//! With `kubelet.shutdownGracePeriod` set, every pod fails, as with a kubelet. Without it, a pod that always restarts
//! only has its containers stopped, so that a reboot alone destroys no pod.
//!
//! Mirrors Kubernetes' `pkg/kubelet/nodeshutdown/nodeshutdown_manager_linux.go`.

use super::is_critical;
use super::manager::wait_for_exit;
use crate::plan::Termination;
use crate::stream::{Outbox, SyncEvent};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::ShutdownGracePeriods;
use raftsman_config::{HostConfig, KubeletConfig};
use raftsman_node_objects::cache::{Name, ObjectCache};
use raftsman_node_objects::pod::{is_static, is_terminal};
use raftsman_node_objects::time::duration_from_secs;
use raftsman_node_replicated::Manager;
use raftsman_node_volumes::CsiDrivers;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::try_catch_blocking;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

/// `status.reason` and `status.message` of pods that a node shutdown fails.
const FAILED: (&str, &str) = ("Terminated", "Pod was terminated in response to imminent node shutdown.");
/// Reason and message of the `Ready` condition of pods that run again after the boot.
const STOPPED: (&str, &str) = ("NodeShutdown", "Pod was stopped in response to imminent node shutdown.");
/// A container gets two seconds after a `preStop` hook that used up its grace period, and then takes a moment to exit.
const STOP_TOLERANCE_PERIOD: Duration = Duration::from_secs(3);
/// How long to wait for the final statuses of one phase to reach the masters.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const SUPERVISOR_STOP_TIMEOUT: Duration = Duration::from_secs(5);
const VOLUME_FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
const REPORT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the whole machine is shutting down, rather than only the agent. Blocks.
pub fn is_system_stopping() -> bool {
    let result = Command::new("systemctl").arg("is-system-running").output();
    result.is_ok_and(|output| output.stdout.starts_with(b"stopping"))
}

pub struct GracefulShutdown {
    pub config: Arc<HostConfig>,
    /// Checks whether the whole host is shutting down. Blocks.
    pub is_host_shutting_down: fn() -> bool,
    pub pods: Arc<dyn Pods>,
    pub drivers: Arc<CsiDrivers>,
    pub replicated: Option<Arc<Manager>>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub outbox: Arc<Outbox>,
    /// Set before the first pod is stopped. The node then admits no pod, and is not ready.
    pub shutting_down: watch::Sender<bool>,
    /// Channel to the agent's main loop.
    pub sender: mpsc::UnboundedSender<SyncEvent>,
}

/// The pods that are stopped together.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Ordinary,
    Critical,
}

impl Phase {
    fn of(pod: &Pod) -> Self {
        if is_critical(pod) { Self::Critical } else { Self::Ordinary }
    }
}

impl GracefulShutdown {
    /// Stops the node's pods if the machine is shutting down. First calls `on_begin` with the longest time that this
    /// takes.
    pub async fn run(&self, on_begin: impl FnOnce(Duration)) {
        let Some(ShutdownGracePeriods { ordinary, critical }) = self.config.kubelet.shutdown_grace_periods() else {
            return;
        };
        if !try_catch_blocking(self.is_host_shutting_down).await.unwrap_or(false) {
            return;
        }

        tracing::info!("node is shutting down; terminating pods");
        let overhead = 2 * (STOP_TOLERANCE_PERIOD + FINAL_REPORT_TIMEOUT) + SUPERVISOR_STOP_TIMEOUT;
        let has_fenced_volumes = !self.drivers.fenced_mount_points(self.pods.as_ref()).is_empty();
        let replicated = self.replicated.as_deref().filter(|manager| !manager.mounted_volumes().is_empty());
        let overhead =
            if has_fenced_volumes || replicated.is_some() { overhead + VOLUME_FLUSH_TIMEOUT } else { overhead };
        on_begin(ordinary.saturating_add(critical).saturating_add(overhead));
        self.shutting_down.send_replace(true);

        self.stop_pods(Phase::Ordinary, ordinary).await;
        self.stop_pods(Phase::Critical, critical).await;

        let flushed = futures::future::join(self.flush_fenced_volumes(), flush_replicated_volumes(replicated));
        if timeout(VOLUME_FLUSH_TIMEOUT, flushed).await.is_err() {
            tracing::warn!("some fenced or replicated volumes were not flushed in time");
        }
        if timeout(SUPERVISOR_STOP_TIMEOUT, self.stop_supervisors()).await.is_err() {
            tracing::warn!("some pod supervisors did not stop in time");
        }

        if let Some(manager) = replicated {
            manager.shut_down().await;
        }
    }

    /// Terminates the pods of a phase within `period`, and waits until their end is reported.
    async fn stop_pods(&self, phase: Phase, period: Duration) {
        let mut names = Vec::new();
        let mut uids = Vec::new();
        let mut longest = Duration::ZERO;

        for (name, pod) in self.cache.read().pods() {
            let Some(uid) = &pod.metadata.uid else { continue };
            if pod.status.as_ref().is_some_and(is_terminal) || Phase::of(pod) != phase {
                continue;
            }

            let termination = termination(pod, &self.config.kubelet, period);
            longest = longest.max(termination.grace);
            if self.sender.send(SyncEvent::Terminate(uid.clone(), termination)).is_ok() {
                names.push(name.clone());
                uids.push(uid.clone());
            }
        }

        let exited = wait_for_exit(self.pods.as_ref(), &uids);
        if timeout(longest.saturating_add(STOP_TOLERANCE_PERIOD), exited).await.is_err() {
            let critical = phase == Phase::Critical;
            tracing::warn!(critical, "some pods did not terminate within the shutdown grace period");
        }

        // The masters may be down already.
        let _ = timeout(FINAL_REPORT_TIMEOUT, self.wait_for_reports(&names)).await;
    }

    /// Waits until the masters have stored the end of these pods. A worker reports it only after it has seen the last
    /// container exit, so an empty outbox proves nothing.
    async fn wait_for_reports(&self, names: &[Name]) {
        let is_reported = |name: &Name| {
            let Some(pod) = self.cache.read().pod(name).cloned().filter(|pod| !is_static(pod)) else { return true };
            // A deleted pod must be gone, or its StatefulSet cannot replace it until the node is fenced or back.
            let Some(status) = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none()) else {
                return false;
            };

            let mut containers =
                [&status.init_container_statuses, &status.container_statuses].into_iter().flatten().flatten();
            let runs =
                containers.any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()));
            is_terminal(status) || !(runs || is_final(&pod, &self.config.kubelet))
        };

        while !names.iter().all(is_reported) {
            sleep(REPORT_CHECK_INTERVAL).await;
        }
        self.outbox.wait_for_pod_acks().await;
    }

    /// A stopping supervisor shuts down its volumes, so their unmount flushes nothing. Flush them while the network
    /// is up.
    async fn flush_fenced_volumes(&self) {
        let flush = |path: PathBuf| {
            try_catch_blocking(move || {
                if let Err(error) = File::open(&path).and_then(|root| raftsman_sys::sync_file_system(&root)) {
                    tracing::warn!(path = %path.display(), %error, "failed to flush a fenced volume");
                }
            })
        };
        let mount_points = self.drivers.fenced_mount_points(self.pods.as_ref());
        futures::future::join_all(mount_points.into_iter().map(flush)).await;
    }

    /// Lets systemd unmount the pods' directory. A pod that still runs keeps its supervisor, which enforces fencing.
    async fn stop_supervisors(&self) {
        let pods = self.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list pods; their supervisors keep running");
            Vec::new()
        });
        let uids: Vec<String> = pods.into_iter().filter(|pod| pod.ready).map(|pod| pod.spec.uid).collect();
        let stop = |uid: String| async move {
            if let Err(error) = self.pods.stop_supervisor(&uid).await {
                tracing::warn!(pod = %uid, %error, "failed to stop the pod's supervisor");
            }
        };
        futures::future::join_all(uids.into_iter().map(stop)).await;
    }
}

/// A pod that runs again after the boot keeps its volumes mounted, so nothing else flushes them while the network is up.
async fn flush_replicated_volumes(manager: Option<&Manager>) {
    let Some(manager) = manager else { return };
    let flush = |volume: String| async move {
        if let Err(error) = manager.flush(&volume).await {
            tracing::warn!(volume, %error, "failed to flush a replicated volume");
        }
    };

    futures::future::join_all(manager.mounted_volumes().into_iter().map(flush)).await;
}

fn is_final(pod: &Pod, kubelet: &KubeletConfig) -> bool {
    let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()).unwrap_or("Always");
    policy != "Always" || kubelet.shutdown_grace_period.is_some()
}

fn termination(pod: &Pod, kubelet: &KubeletConfig, period: Duration) -> Termination {
    let pod_grace = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).map(duration_from_secs);
    let grace = pod_grace.map_or(period, |pod_grace| pod_grace.min(period));
    let is_final = is_final(pod, kubelet);
    let (reason, message) = if is_final { FAILED } else { STOPPED };
    Termination { reason, message: message.to_owned(), grace, is_disruption: is_final, is_final }
}

//! Graceful node shutdown: stops ordinary pods, then critical ones, and reports their status before the agent exits.
//!
//! With `kubelet.shutdownGracePeriod` set, every pod fails, as with a kubelet. Without it, a pod that always restarts
//! only has its containers stopped, so that a reboot alone destroys no pod.

use super::is_critical;
use super::manager::wait_for_exit;
use crate::object_cache::Name;
use crate::plan::{Termination, is_terminal};
use crate::shared::Shared;
use crate::static_pods::is_static;
use crate::stream::SyncEvent;
use crate::time::duration_from_secs;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::KubeletConfig;
use raftsman_util::panic_guard::try_catch_blocking;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::sync::mpsc;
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

/// Stops the node's pods if the machine is shutting down. First calls `on_begin` with the longest time that this takes.
pub async fn shut_down_pods(
    shared: &Shared,
    sender: &mpsc::UnboundedSender<SyncEvent>,
    on_begin: impl FnOnce(Duration),
) {
    let Some((ordinary, critical)) = shared.config.kubelet.shutdown_grace_periods() else { return };
    let is_system_stopping = shared.is_host_shutting_down;
    if !try_catch_blocking(is_system_stopping).await.unwrap_or(false) {
        return;
    }

    tracing::info!("node is shutting down; terminating pods");
    let overhead = 2 * (STOP_TOLERANCE_PERIOD + FINAL_REPORT_TIMEOUT) + SUPERVISOR_STOP_TIMEOUT;
    let has_fenced_volumes = !shared.volumes.drivers.fenced_mount_points(shared.pods.as_ref()).is_empty();
    let overhead = if has_fenced_volumes { overhead + VOLUME_FLUSH_TIMEOUT } else { overhead };
    on_begin(ordinary.saturating_add(critical).saturating_add(overhead));
    shared.shutting_down.send_replace(true);

    for (critical_phase, period) in [(false, ordinary), (true, critical)] {
        let mut names = Vec::new();
        let mut uids = Vec::new();
        let mut longest = Duration::ZERO;

        for (name, pod) in shared.cache.read().pods() {
            let (Some(uid), finished) = (&pod.metadata.uid, pod.status.as_ref().is_some_and(is_terminal)) else {
                continue;
            };
            if finished || is_critical(pod) != critical_phase {
                continue;
            }

            let termination = termination(pod, &shared.config.kubelet, period);
            longest = longest.max(termination.grace);
            if sender.send(SyncEvent::Terminate(uid.clone(), termination)).is_ok() {
                names.push(name.clone());
                uids.push(uid.clone());
            }
        }

        if timeout(longest.saturating_add(STOP_TOLERANCE_PERIOD), wait_for_exit(shared, &uids)).await.is_err() {
            tracing::warn!(critical = critical_phase, "some pods did not terminate within the shutdown grace period");
        }
        // The masters may be down already.
        let _ = timeout(FINAL_REPORT_TIMEOUT, wait_for_reports(shared, &names)).await;
    }

    if timeout(VOLUME_FLUSH_TIMEOUT, flush_fenced_volumes(shared)).await.is_err() {
        tracing::warn!("some fenced volumes were not flushed in time");
    }
    if timeout(SUPERVISOR_STOP_TIMEOUT, stop_supervisors(shared)).await.is_err() {
        tracing::warn!("some pod supervisors did not stop in time");
    }
}

/// A stopping supervisor shuts down its volumes, so their unmount flushes nothing. Flush them while the network is up.
async fn flush_fenced_volumes(shared: &Shared) {
    let flush = |path: PathBuf| {
        try_catch_blocking(move || {
            if let Err(error) = File::open(&path).and_then(|root| raftsman_sys::sync_file_system(&root)) {
                tracing::warn!(path = %path.display(), %error, "failed to flush a fenced volume");
            }
        })
    };
    let mount_points = shared.volumes.drivers.fenced_mount_points(shared.pods.as_ref());
    futures::future::join_all(mount_points.into_iter().map(flush)).await;
}

/// Lets systemd unmount the pods' directory. A pod that still runs keeps its supervisor, which enforces fencing.
async fn stop_supervisors(shared: &Shared) {
    let pods = shared.pods.pods().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to list pods; their supervisors keep running");
        Vec::new()
    });
    let uids: Vec<String> = pods.into_iter().filter(|pod| pod.ready).map(|pod| pod.spec.uid).collect();
    let stop = |uid: String| async move {
        if let Err(error) = shared.pods.stop_supervisor(&uid).await {
            tracing::warn!(pod = %uid, %error, "failed to stop the pod's supervisor");
        }
    };
    futures::future::join_all(uids.into_iter().map(stop)).await;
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

/// Waits until the masters have stored the end of these pods. A worker reports it only after it has seen the last
/// container exit, so an empty outbox proves nothing.
async fn wait_for_reports(shared: &Shared, names: &[Name]) {
    let is_reported = |name: &Name| {
        let Some(pod) = shared.cache.read().pod(name).cloned().filter(|pod| !is_static(pod)) else { return true };
        // A deleted pod must be gone, or its StatefulSet cannot replace it until the node is fenced or back.
        let Some(status) = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none()) else {
            return false;
        };

        let mut containers =
            [&status.init_container_statuses, &status.container_statuses].into_iter().flatten().flatten();
        let runs = containers.any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()));
        is_terminal(status) || !(runs || is_final(&pod, &shared.config.kubelet))
    };

    while !names.iter().all(is_reported) {
        sleep(REPORT_CHECK_INTERVAL).await;
    }
    shared.outbox.wait_for_pod_acks().await;
}

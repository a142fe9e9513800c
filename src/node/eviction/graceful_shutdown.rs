//! Graceful node shutdown: terminates pods in order and reports their status before the agent exits.

use super::is_critical;
use super::manager::wait_for_exit;
use crate::plan::{Termination, is_terminal};
use crate::shared::Shared;
use crate::static_pods::is_static;
use crate::stream::SyncEvent;
use crate::time::duration_from_secs;
use raftsman_util::panic_guard::try_catch_blocking;
use std::process::Command;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// `status.reason` and `status.message` of pods terminated by a node shutdown.
const REASON: &str = "Terminated";
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// Pods exit slightly after their grace period ends.
const STOP_TOLERANCE_PERIOD: Duration = Duration::from_secs(1);
/// How long to wait for the final statuses to reach the masters.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const REPORT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the whole machine is shutting down, rather than only the agent. Blocks.
pub fn is_system_stopping() -> bool {
    let result = Command::new("systemctl").arg("is-system-running").output();
    result.is_ok_and(|output| output.stdout.starts_with(b"stopping"))
}

/// Terminates the node's pods if the machine is shutting down and a shutdown grace period is configured.
pub async fn shut_down_pods(shared: &Shared, sender: &mpsc::UnboundedSender<SyncEvent>) {
    let Some((ordinary, critical)) = shared.config.kubelet.shutdown_grace_periods() else { return };
    let is_system_stopping = shared.is_host_shutting_down;
    if !try_catch_blocking(is_system_stopping).await.unwrap_or(false) {
        return;
    }
    tracing::info!("node is shutting down; terminating pods");
    shared.shutting_down.send_replace(true);
    for (critical_phase, period) in [(false, ordinary), (true, critical)] {
        let mut group = Vec::new();
        for (_, pod) in shared.cache.read().pods() {
            let (Some(uid), finished) = (&pod.metadata.uid, pod.status.as_ref().is_some_and(is_terminal)) else {
                continue;
            };
            if finished || is_critical(pod) != critical_phase {
                continue;
            }
            let pod_grace =
                pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).map(duration_from_secs);
            let grace = pod_grace.map_or(period, |pod_grace| pod_grace.min(period));
            let termination = Termination { reason: REASON, message: MESSAGE.to_owned(), grace, is_disruption: true };
            if sender.send(SyncEvent::Terminate(uid.clone(), termination)).is_ok() {
                group.push(uid.clone());
            }
        }
        if timeout(period.saturating_add(STOP_TOLERANCE_PERIOD), wait_for_exit(shared, &group)).await.is_err() {
            tracing::warn!(critical = critical_phase, "some pods did not terminate within the shutdown grace period");
        }
    }
    // A worker reports the final phase only after it has seen the last container end.
    let reported = async {
        while !shared.cache.read().pods().all(|(_, pod)| is_static(pod) || pod.status.as_ref().is_some_and(is_terminal))
        {
            sleep(REPORT_CHECK_INTERVAL).await;
        }
        shared.outbox.wait_for_pod_acks().await;
    };
    let _ = timeout(FINAL_REPORT_TIMEOUT, reported).await;
}

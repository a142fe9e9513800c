//! A machine that goes down: pods end in order, and the masters are told, before the agent ends.

use super::is_critical;
use super::watch::ended;
use crate::contain::blocking;
use crate::plan::{Ending, is_final};
use crate::reconcile::Shared;
use crate::statics::is_static;
use crate::stream::Told;
use crate::time::given;
use std::process::Command;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// `status.reason` and `status.message` of pods that a machine takes down with it.
const REASON: &str = "Terminated";
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// Pods end a moment after they could.
const SLACK: Duration = Duration::from_secs(1);
/// The last words have so long.
const TOLD: Duration = Duration::from_secs(3);
const REPORT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Whether this is the end of the machine, and not of the agent alone. Blocks.
pub fn goes_down() -> bool {
    let asked = Command::new("systemctl").arg("is-system-running").output();
    asked.is_ok_and(|answer| answer.stdout.starts_with(b"stopping"))
}

/// Ends the node's pods if the machine goes down and its configuration says how long they have.
pub async fn leave(shared: &Shared, tell: &mpsc::UnboundedSender<Told>) {
    let Some((ordinary, critical)) = shared.config.kubelet.shutdown() else { return };
    let goes_down = shared.goes_down;
    if !blocking(goes_down).await.unwrap_or(false) {
        return;
    }
    tracing::info!("the machine goes down: its pods end first");
    shared.leaving.send_replace(true);
    for (is, time) in [(false, ordinary), (true, critical)] {
        let mut group = Vec::new();
        for (_, pod) in shared.world.read().pods() {
            let (Some(uid), over) = (&pod.metadata.uid, pod.status.as_ref().is_some_and(is_final)) else { continue };
            if over || is_critical(pod) != is {
                continue;
            }
            let own = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).map(given);
            let grace = own.map_or(time, |own| own.min(time));
            let ending = Ending { reason: REASON, message: MESSAGE.to_owned(), grace, disrupts: true };
            if tell.send(Told::End(uid.clone(), ending)).is_ok() {
                group.push(uid.clone());
            }
        }
        if timeout(time.saturating_add(SLACK), ended(shared, &group)).await.is_err() {
            tracing::warn!(critical = is, "some pods have not ended in their time");
        }
    }
    // A worker reports the final phase only after it has seen the last container end.
    let reported = async {
        while !shared.world.read().pods().all(|(_, pod)| is_static(pod) || pod.status.as_ref().is_some_and(is_final)) {
            sleep(REPORT_CHECK_INTERVAL).await;
        }
        shared.outbox.emptied().await;
    };
    let _ = timeout(TOLD, reported).await;
}

//! Passes a pod's status reports to the outbox, and briefly holds back the first.
//!
//! The first status says only `ContainerCreating`, and one with the pod's IP usually follows within milliseconds. Each
//! report is a replicated write that returns to the node and goes to every watcher, so a superseded one is never sent.

use crate::span::spawn_in_span;
use crate::stream::Outbox;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::Mutex;
use raftsman_api::fencing::{ANNOTATION, has_identity};
use raftsman_node_objects::pod::has_started;
use raftsman_proto::v1::PodReport;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How long a pod whose sandbox is slow to start goes without a status.
const MAX_HOLD_PERIOD: Duration = Duration::from_millis(500);

/// Whether `status` is the pod's first and says only that its sandbox is being set up.
///
/// Never true for a pod that has a claim or may be fenced: the stored start time decides which pod gets an exclusive
/// volume, and whether the leader assumes that a pod is waiting for its grant.
pub(super) fn is_preliminary(pod: &Pod, status: &PodStatus) -> bool {
    let chooses_fencing = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ANNOTATION));
    status.phase.as_deref() == Some("Pending")
        && status.pod_ip.is_none()
        && status.reason.is_none()
        && pod.metadata.deletion_timestamp.is_none()
        && !has_started(pod)
        && !has_identity(pod)
        && !chooses_fencing
}

#[derive(Default)]
struct Hold {
    report: Option<PodReport>,
    /// A report has been sent, so no further one is held.
    ended: bool,
}

/// Dropping it discards a held report.
pub(super) struct StatusSender {
    outbox: Arc<Outbox>,
    /// Locked while a report is queued, so that the timer cannot replace a newer one.
    hold: Arc<Mutex<Hold>>,
    timer: Option<AbortOnDropHandle<()>>,
}

impl StatusSender {
    pub(super) fn new(outbox: Arc<Outbox>) -> Self {
        Self { outbox, hold: Arc::default(), timer: None }
    }

    /// Queues a report at once, in place of a held one.
    pub(super) fn send(&mut self, report: PodReport) {
        self.timer = None;
        let mut hold = self.hold.lock();
        *hold = Hold { report: None, ended: true };
        self.outbox.report(report);
    }

    /// Queues a report within [`MAX_HOLD_PERIOD`] of the first call, unless another replaces it.
    pub(super) fn send_soon(&mut self, report: PodReport) {
        let mut hold = self.hold.lock();
        if hold.ended {
            self.outbox.report(report);
        } else if hold.report.replace(report).is_none() {
            let shared = Arc::clone(&self.hold);
            let outbox = Arc::clone(&self.outbox);

            self.timer = Some(AbortOnDropHandle::new(spawn_in_span(async move {
                tokio::time::sleep(MAX_HOLD_PERIOD).await;
                let mut hold = shared.lock();
                hold.ended = true;
                if let Some(report) = hold.report.take() {
                    outbox.report(report);
                }
            })));
        }
    }

    /// Whether a report is held or unacknowledged.
    pub(super) fn is_pending(&self, uid: &str) -> bool {
        let is_held = self.hold.lock().report.is_some();
        is_held || self.outbox.is_pending(uid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_proto::v1::node_message::Message;
    use serde_json::{Value, json};

    fn report(status: &'static str) -> PodReport {
        PodReport { uid: "u".to_owned(), status: status.into(), ..PodReport::default() }
    }

    /// The statuses that a new stream would carry.
    fn queued(outbox: &Outbox) -> Vec<String> {
        let mut statuses = Vec::new();
        outbox.reconnected();
        outbox.flush(tokio::time::Instant::now(), |sent| {
            if let Some(Message::Pod(report)) = sent.message {
                statuses.push(String::from_utf8_lossy(&report.status).into_owned());
            }
            true
        });
        statuses
    }

    #[tokio::test(start_paused = true)]
    async fn superseded_report_is_never_sent() {
        let outbox = Arc::new(Outbox::default());
        let mut sender = StatusSender::new(Arc::clone(&outbox));
        sender.send_soon(report("creating"));
        assert!(sender.is_pending("u") && queued(&outbox).is_empty());
        sender.send(report("running"));
        tokio::time::sleep(MAX_HOLD_PERIOD * 2).await;
        assert_eq!(queued(&outbox), ["running"]);
    }

    #[tokio::test(start_paused = true)]
    async fn later_reports_do_not_extend_the_hold() {
        let outbox = Arc::new(Outbox::default());
        let mut sender = StatusSender::new(Arc::clone(&outbox));
        for status in ["first", "second"] {
            sender.send_soon(report(status));
            assert!(queued(&outbox).is_empty());
            tokio::time::sleep(MAX_HOLD_PERIOD * 3 / 4).await;
        }
        assert_eq!(queued(&outbox), ["second"]);
        sender.send_soon(report("third"));
        assert_eq!(queued(&outbox), ["third"]);
    }

    #[test]
    fn only_a_first_status_without_news_is_preliminary() {
        let check = |pod: Value, status: Value| {
            is_preliminary(&serde_json::from_value(pod).unwrap(), &serde_json::from_value(status).unwrap())
        };

        let pending = json!({ "phase": "Pending" });
        assert!(check(json!({ "metadata": {}, "status": pending }), pending.clone()));
        for status in [json!({ "phase": "Failed" }), json!({ "phase": "Pending", "podIP": "10.244.1.2" })] {
            assert!(!check(json!({ "metadata": {} }), status));
        }

        let claim = json!({ "name": "data", "persistentVolumeClaim": { "claimName": "data" } });
        let set =
            json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "a", "uid": "b", "controller": true });
        for pod in [
            json!({ "metadata": { "ownerReferences": [set] } }),
            json!({ "metadata": { "annotations": { ANNOTATION: "freeze" } } }),
            json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
            json!({ "metadata": {}, "status": { "startTime": "2026-01-01T00:00:00Z" } }),
            json!({ "metadata": {}, "spec": { "containers": [], "volumes": [claim] } }),
        ] {
            assert!(!check(pod.clone(), pending.clone()), "{pod}");
        }
    }
}

//! Orders one node's reports: those about the same object are applied one at a time, and only the newest waiting one of
//! each kind is kept. The status of a pod that is still being set up waits briefly for the next one.

use parking_lot::Mutex;
use raftsman_proto::v1::node_message::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem::discriminant;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Most pods get their address within this time, and their earlier statuses are then never written.
const SETUP_STATUS_DELAY: Duration = Duration::from_secs(1);

/// One queue per object with a report in progress, such as a pod or the node itself.
#[derive(Default)]
pub struct ReportQueues {
    queues: Mutex<HashMap<String, Vec<Message>>>,
    pushed: Notify,
}

#[derive(Deserialize)]
struct StatusFields<'a> {
    phase: &'a str,
    #[serde(rename = "podIP")]
    pod_ip: Option<IgnoredAny>,
}

/// Whether this is the status of a pending pod without an address. An address must not wait: network policies admit the
/// pod's first connections by it.
fn is_setup_status(report: &Message) -> bool {
    let Message::Pod(report) = report else { return false };
    serde_json::from_slice::<StatusFields<'_>>(&report.status)
        .is_ok_and(|status| status.phase == "Pending" && status.pod_ip.is_none())
}

impl ReportQueues {
    /// A report's queue key; `None` if it needs no ordering.
    pub fn key_of(message: &Message) -> Option<String> {
        match message {
            Message::Pod(report) => Some(report.uid.clone()),
            Message::Gone(report) => Some(report.uid.clone()),
            // Not queued behind the pod's status, which may be waiting for a webhook.
            Message::Admission(admission) => Some(format!("admission of {}", admission.uid)),
            Message::Mirror(mirror) => Some(format!("{}/{}", mirror.namespace, mirror.name)),
            Message::Volume(report) => Some(report.uid.clone()),
            Message::Drivers(_) => Some("drivers".to_owned()),
            Message::DeviceDrivers(_) => Some("device drivers".to_owned()),
            Message::Node(_) => Some(String::new()),
            _ => None,
        }
    }

    /// If the queue is idle, returns the report: the caller applies it and then drains [`ReportQueues::next`].
    /// Otherwise queues it, replacing an older report of the same kind.
    pub fn push(&self, key: &str, report: Message) -> Option<Message> {
        match self.queues.lock().entry(key.to_owned()) {
            Entry::Vacant(free) => {
                free.insert(Vec::new());
                Some(report)
            }
            Entry::Occupied(mut waiting) => {
                waiting.get_mut().retain(|older| discriminant(older) != discriminant(&report));
                waiting.get_mut().push(report);
                self.pushed.notify_waiters();
                None
            }
        }
    }

    /// The report to apply in place of `report`, which the caller took from this queue. The status of a pod that is being
    /// set up is held until another report about the pod arrives, for at most [`SETUP_STATUS_DELAY`].
    pub async fn coalesce(&self, key: &str, mut report: Message) -> Message {
        let deadline = Instant::now() + SETUP_STATUS_DELAY;
        while is_setup_status(&report) {
            let pushed = self.pushed.notified();
            let newer = match self.queues.lock().get_mut(key) {
                Some(waiting) if matches!(waiting.first(), Some(Message::Pod(_))) => Some(waiting.remove(0)),
                Some(waiting) if waiting.is_empty() => None,
                _ => break,
            };
            if let Some(newer) = newer {
                report = newer;
            } else if timeout_at(deadline, pushed).await.is_err() {
                break;
            }
        }
        report
    }

    /// The next report of a queue that the caller is draining. `None` makes the queue idle again.
    pub fn next(&self, key: &str) -> Option<Message> {
        let mut queues = self.queues.lock();
        let next = queues.get_mut(key).filter(|waiting| !waiting.is_empty()).map(|waiting| waiting.remove(0));
        if next.is_none() {
            queues.remove(key);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, poll};
    use raftsman_proto::v1::{PodGone, PodReport};
    use std::pin::pin;
    use std::task::Poll;

    const CREATING: &str = r#"{"phase": "Pending"}"#;

    fn with_json(json: &'static str, sequence: u64) -> Message {
        Message::Pod(PodReport { status: json.into(), sequence, ..PodReport::default() })
    }

    fn status(uid: &str, sequence: u64) -> Message {
        Message::Pod(PodReport { uid: uid.into(), sequence, ..PodReport::default() })
    }

    fn gone(uid: &str, sequence: u64) -> Message {
        Message::Gone(PodGone { uid: uid.into(), sequence, ..PodGone::default() })
    }

    #[test]
    fn reports_of_one_pod_are_ordered_and_coalesced() {
        let queues = ReportQueues::default();
        assert_eq!(queues.push("a", status("a", 1)), Some(status("a", 1)));
        assert_eq!(queues.push("b", status("b", 2)), Some(status("b", 2)));
        for report in [status("a", 3), status("a", 4), gone("a", 5), gone("a", 5)] {
            assert_eq!(queues.push("a", report), None);
        }
        assert_eq!(queues.next("b"), None);
        assert_eq!(queues.next("a"), Some(status("a", 4)));
        assert_eq!(queues.next("a"), Some(gone("a", 5)));
        assert_eq!(queues.next("a"), None);
        assert_eq!(queues.push("a", status("a", 6)), Some(status("a", 6)));
    }

    #[tokio::test(start_paused = true)]
    async fn status_with_an_address_or_another_phase_replaces_setup_statuses_at_once() {
        for json in [r#"{"phase": "Pending", "podIP": "10.244.0.2"}"#, r#"{"phase": "Failed"}"#, "invalid"] {
            let queues = ReportQueues::default();
            assert_eq!(queues.coalesce("b", with_json(json, 9)).now_or_never(), Some(with_json(json, 9)));
            let first = queues.push("a", with_json(CREATING, 1)).unwrap();
            let mut held = pin!(queues.coalesce("a", first));
            assert!(poll!(&mut held).is_pending());
            queues.push("a", with_json(CREATING, 2));
            assert!(poll!(&mut held).is_pending());
            queues.push("a", with_json(json, 3));
            assert_eq!(poll!(&mut held), Poll::Ready(with_json(json, 3)));
            assert_eq!(queues.next("a"), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn newer_setup_statuses_do_not_extend_the_delay() {
        let queues = ReportQueues::default();
        let first = queues.push("a", with_json(CREATING, 1)).unwrap();
        let mut held = pin!(queues.coalesce("a", first));
        for sequence in [2, 3] {
            queues.push("a", with_json(CREATING, sequence));
            assert!(poll!(&mut held).is_pending());
            tokio::time::sleep(SETUP_STATUS_DELAY * 2 / 3).await;
        }
        assert_eq!(poll!(&mut held), Poll::Ready(with_json(CREATING, 3)));
    }

    #[tokio::test(start_paused = true)]
    async fn removal_releases_a_held_status_and_follows_it() {
        let queues = ReportQueues::default();
        let first = queues.push("a", with_json(CREATING, 1)).unwrap();
        let mut held = pin!(queues.coalesce("a", first));
        assert!(poll!(&mut held).is_pending());
        queues.push("a", gone("a", 2));
        assert_eq!(poll!(&mut held), Poll::Ready(with_json(CREATING, 1)));
        assert_eq!(queues.next("a"), Some(gone("a", 2)));
    }
}

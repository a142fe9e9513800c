//! Orders one node's reports: those about the same object are applied one at a time, and only the newest waiting one of
//! each kind is kept.

use parking_lot::Mutex;
use raftsman_proto::v1::node_message::Message;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::mem::discriminant;

/// One queue per object with a report in progress, such as a pod or the node itself.
#[derive(Default)]
pub struct ReportQueues(Mutex<HashMap<String, Vec<Message>>>);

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
        match self.0.lock().entry(key.to_owned()) {
            Entry::Vacant(free) => {
                free.insert(Vec::new());
                Some(report)
            }
            Entry::Occupied(mut waiting) => {
                waiting.get_mut().retain(|older| discriminant(older) != discriminant(&report));
                waiting.get_mut().push(report);
                None
            }
        }
    }

    /// The next report of a queue that the caller is draining. `None` makes the queue idle again.
    pub fn next(&self, key: &str) -> Option<Message> {
        let mut queues = self.0.lock();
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
    use raftsman_proto::v1::{PodGone, PodReport};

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
}

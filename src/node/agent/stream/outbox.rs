//! Queues the agent's reports and resends them until a master acknowledges them.

use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{
    DeviceDriversReport, DriversReport, EventReport, NodeMessage, NodeReport, PodAdmission, PodGone, PodMirror,
    PodReport, VolumeReport,
};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const RESEND_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_EVENTS: usize = 512;

/// The order matters: a pod's status sorts before its removal, and pod reports before all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReportKind {
    Status,
    Admission,
    Gone,
    Mirror,
    Volume,
    Drivers,
    DeviceDrivers,
}

#[derive(Debug)]
struct Pending {
    sequence: u64,
    message: Message,
    /// `None` if not yet sent on this stream.
    resend_at: Option<Instant>,
}

#[derive(Default)]
struct Inner {
    sequence: u64,
    pending: BTreeMap<(String, ReportKind), Pending>,
    node: Option<Bytes>,
    node_sent: bool,
    events: VecDeque<EventReport>,
}

/// Unacknowledged reports: the latest of each kind for each pod.
#[derive(Default)]
pub struct Outbox {
    inner: Mutex<Inner>,
    notify: Notify,
}

/// The outcome of a report, as given by a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportResult {
    pub uid: String,
    /// The pod no longer exists on the masters.
    pub gone: bool,
    /// The text of the request, if the leader granted it.
    pub grant: Option<String>,
    /// Why the report failed. It will be resent.
    pub error: Option<String>,
}

impl Outbox {
    /// Queues a pod's status.
    pub fn report(&self, report: PodReport) {
        let uid = report.uid.clone();
        self.put(uid, ReportKind::Status, |sequence| Message::Pod(PodReport { sequence, ..report }));
    }

    /// Queues a request for a fencing grant.
    pub fn admission(&self, admission: PodAdmission) {
        let uid = admission.uid.clone();
        self.put(uid, ReportKind::Admission, |sequence| Message::Admission(PodAdmission { sequence, ..admission }));
    }

    /// Reports that a pod has terminated and is fully cleaned up.
    pub fn gone(&self, gone: PodGone) {
        let uid = gone.uid.clone();
        self.put(uid, ReportKind::Gone, |sequence| Message::Gone(PodGone { sequence, ..gone }));
    }

    /// Queues the mirror pod of a static pod.
    pub fn mirror(&self, mirror: PodMirror) {
        let name = format!("{}/{}", mirror.namespace, mirror.name);
        self.put(name, ReportKind::Mirror, |sequence| Message::Mirror(PodMirror { sequence, ..mirror }));
    }

    /// Queues the result of a volume operation.
    pub fn volume(&self, report: VolumeReport) {
        let uid = report.uid.clone();
        self.put(uid, ReportKind::Volume, |sequence| Message::Volume(VolumeReport { sequence, ..report }));
    }

    /// Reports the node's CSI drivers.
    pub fn drivers(&self, json: Bytes) {
        self.put(String::new(), ReportKind::Drivers, |sequence| Message::Drivers(DriversReport { json, sequence }));
    }

    /// Reports the node's device drivers.
    pub fn device_drivers(&self, drivers: Vec<String>) {
        let report = |sequence| Message::DeviceDrivers(DeviceDriversReport { drivers, sequence });
        self.put(String::new(), ReportKind::DeviceDrivers, report);
    }

    fn put(&self, uid: String, kind: ReportKind, build: impl FnOnce(u64) -> Message) {
        let mut inner = self.inner.lock();
        inner.sequence += 1;
        let sequence = inner.sequence;
        let pending = Pending { sequence, message: build(sequence), resend_at: None };
        inner.pending.insert((uid, kind), pending);
        self.notify.notify_one();
    }

    /// Queues the Node object if it has changed.
    pub fn node(&self, json: Bytes) {
        let mut inner = self.inner.lock();
        if inner.node.as_ref() != Some(&json) {
            inner.node = Some(json);
            inner.node_sent = false;
            self.notify.notify_one();
        }
    }

    /// Resends the Node object, because the masters' copy differs from the last report.
    pub fn resend_node(&self) {
        self.inner.lock().node_sent = false;
        self.notify.notify_one();
    }

    /// Queues an Event, dropping the oldest if the queue is full.
    pub fn event(&self, event: EventReport) {
        let mut inner = self.inner.lock();
        if inner.events.len() >= MAX_EVENTS {
            inner.events.pop_front();
        }
        inner.events.push_back(event);
        self.notify.notify_one();
    }

    /// Whether the pod has an unacknowledged status.
    pub fn is_pending(&self, uid: &str) -> bool {
        self.inner.lock().pending.contains_key(&(uid.to_owned(), ReportKind::Status))
    }

    /// Waits until all pod reports are acknowledged.
    pub async fn wait_for_pod_acks(&self) {
        while self.inner.lock().pending.keys().any(|(_, kind)| *kind < ReportKind::Volume) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until there is something new to send.
    pub async fn notified(&self) {
        self.notify.notified().await;
    }

    /// Marks everything as unsent, for a new stream.
    pub fn reconnected(&self) {
        let mut inner = self.inner.lock();
        inner.node_sent = false;
        inner.pending.values_mut().for_each(|pending| pending.resend_at = None);
        self.notify.notify_one();
    }

    /// Passes all due messages to `send`, stopping when it returns `false` (full).
    pub fn flush(&self, now: Instant, mut send: impl FnMut(NodeMessage) -> bool) {
        let mut inner = self.inner.lock();
        let wrap = |message: Message| NodeMessage { message: Some(message) };

        if !inner.node_sent
            && let Some(json) = inner.node.clone()
        {
            if !send(wrap(Message::Node(NodeReport { json }))) {
                return;
            }
            inner.node_sent = true;
        }

        let mut due: Vec<&mut Pending> = inner
            .pending
            .values_mut()
            .filter(|pending| pending.resend_at.is_none_or(|resend_at| resend_at <= now))
            .collect();
        due.sort_by_key(|pending| pending.sequence);
        for pending in due {
            if !send(wrap(pending.message.clone())) {
                return;
            }
            pending.resend_at = Some(now + RESEND_INTERVAL);
        }

        while let Some(event) = inner.events.pop_front() {
            if !send(wrap(Message::Event(event.clone()))) {
                inner.events.push_front(event);
                return;
            }
        }
    }

    /// Handles a master's response. Returns `None` if the report has since been superseded.
    pub fn acknowledge(&self, sequence: u64, error: &str, gone: bool, now: Instant) -> Option<ReportResult> {
        let mut inner = self.inner.lock();
        let key = inner.pending.iter().find(|(_, pending)| pending.sequence == sequence).map(|(key, _)| key.clone())?;
        let uid = key.0.clone();

        if gone || (error.is_empty() && key.1 == ReportKind::Gone) {
            inner.pending.remove(&(uid.clone(), ReportKind::Volume));
            inner.pending.remove(&(uid.clone(), ReportKind::Status));
            inner.pending.remove(&(uid.clone(), ReportKind::Admission));
            inner.pending.remove(&(uid.clone(), ReportKind::Gone));
            return Some(ReportResult { uid, gone: true, grant: None, error: None });
        }

        if error.is_empty() {
            let grant = match inner.pending.remove(&key).map(|pending| pending.message) {
                Some(Message::Admission(admission)) => Some(admission.promise),
                _ => None,
            };
            return Some(ReportResult { uid, gone: false, grant, error: None });
        }

        if let Some(pending) = inner.pending.get_mut(&key) {
            pending.resend_at = Some(now + RETRY_DELAY);
        }
        Some(ReportResult { uid, gone: false, grant: None, error: Some(error.to_owned()) })
    }
}

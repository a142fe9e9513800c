//! Measures tolerations in the time for which leaders have watched a taint. A node cannot report its return without a
//! leader, so other time does not count. Each leader records the total on the Node for the next one.
//!
//! A restore or a forced recovery restarts the count.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use raftsman_api::taints::WATCHED_ANNOTATION;
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::NODES;
use raftsman_state::View;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most watched time that a leader change loses in a small cluster.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);
/// A new leader records more often, so that short leaderships count too.
const NEW_LEADER_RECORD_INTERVAL: Duration = Duration::from_secs(2);
/// The intervals are multiplied in larger clusters, which bounds the write rate even if all nodes are tainted.
const NODES_PER_INTERVAL: usize = 100;

/// Shared by the pods that began to tolerate a taint at the same time.
pub(super) struct Timer {
    id: String,
    start: Timestamp,
}

impl Timer {
    /// `None` until the taint has a `timeAdded`. A pod gets its full toleration on a node that was tainted earlier.
    pub fn new(taint: &Taint, pod: &Pod) -> Option<Self> {
        let added = taint.time_added.as_ref()?.0;
        let start = bound_at(pod).map_or(added, |bound| bound.max(added));

        Some(Self { id: format!("{},{},{}", taint.key, added.as_second(), start.as_second()), start })
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct WatchedTime {
    /// See [`View::epoch`].
    epoch: u64,
    /// Unix time in milliseconds, on the recording leader's clock.
    recorded_at: i64,
    /// By timer ID.
    milliseconds: BTreeMap<String, u64>,
}

impl WatchedTime {
    pub fn new(view: &View, now: &Now) -> Self {
        Self { epoch: view.epoch(), recorded_at: now.time.as_millisecond(), milliseconds: BTreeMap::new() }
    }

    /// An unreadable record counts as empty, which can only delay an eviction. So does one from before a restore: the
    /// node may have returned since the backup, and needs time to report that.
    pub fn from_node(node: &Node, view: &View) -> Self {
        let record = annotation(node).and_then(|json| serde_json::from_str::<Self>(json).ok());
        record.filter(|record| record.epoch == view.epoch()).unwrap_or_default()
    }

    pub fn insert(&mut self, timer: Timer, elapsed: Duration) {
        self.milliseconds.insert(timer.id, u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
    }

    /// The annotation's value; `None` if no timer runs.
    pub fn to_annotation(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| !self.milliseconds.is_empty())
    }

    /// The time that this leader and earlier ones have watched.
    pub fn elapsed(&self, timer: &Timer, now: &Now) -> Duration {
        let (recorded, recorded_at) = self.last_record(timer);
        recorded.saturating_add(watched_since(recorded_at, now))
    }

    /// Zero if a record is due. One from a clock that is ahead is replaced at once, so that the timer keeps running.
    pub fn next_record_in(&self, timer: &Timer, interval: Duration, now: &Now) -> Duration {
        let (_, recorded_at) = self.last_record(timer);
        if recorded_at > now.time {
            return Duration::ZERO;
        }

        interval.saturating_sub(watched_since(recorded_at, now))
    }

    fn last_record(&self, timer: &Timer) -> (Duration, Timestamp) {
        match (self.milliseconds.get(&timer.id), Timestamp::from_millisecond(self.recorded_at)) {
            (Some(milliseconds), Ok(recorded_at)) => (Duration::from_millis(*milliseconds), recorded_at),
            _ => (Duration::ZERO, timer.start),
        }
    }
}

pub(super) fn annotation(node: &Node) -> Option<&str> {
    node.metadata.annotations.as_ref()?.get(WATCHED_ANNOTATION).map(String::as_str)
}

pub(super) fn record_interval(view: &View, now: &Now) -> Duration {
    let node_count = view.table(&NODES).map_or(0, |nodes| nodes.len());
    let factor = u32::try_from(node_count.div_ceil(NODES_PER_INTERVAL).max(1)).unwrap_or(u32::MAX);

    let interval = RECORD_INTERVAL.saturating_mul(factor);
    if now.mono < interval { NEW_LEADER_RECORD_INTERVAL.saturating_mul(factor) } else { interval }
}

/// Whether an update of a Node recorded watched time, and left its labels, spec and status unchanged.
pub(crate) fn only_records_watched_time(previous: &Node, current: &Node) -> bool {
    annotation(previous) != annotation(current)
        && previous.metadata.labels == current.metadata.labels
        && previous.spec == current.spec
        && previous.status == current.status
}

/// At most the length of this leadership, whichever clock `time` comes from.
pub fn watched_since(time: Timestamp, now: &Now) -> Duration {
    now.since(time).min(now.mono)
}

fn bound_at(pod: &Pod) -> Option<Timestamp> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "True");
    let time = scheduled.and_then(|condition| condition.last_transition_time.as_ref());

    time.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

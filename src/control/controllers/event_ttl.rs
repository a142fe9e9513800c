//! Event TTL controller: deletes Events an hour after they were last seen.
//!
//! It sweeps all Events once a minute and keeps no state per Event. For each block of consecutive revisions it
//! remembers the oldest Event, so a sweep parses only the blocks that are new or have an expired Event.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use parking_lot::Mutex;
use raftsman_reconciler::objects::EVENTS;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Object, ObjectName, Resource, View};
use serde::Deserialize;
use std::collections::HashMap;
use std::time::Duration;

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A new leader has more urgent work.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(10);
/// The pause between the plans of one sweep.
const STEP_DELAY: Duration = Duration::from_millis(10);
const REVISIONS_PER_BLOCK: u64 = 256;
const MAX_VISITED_PER_PLAN: usize = 20_000;
const MAX_PARSED_PER_PLAN: usize = BURST;

/// Deletes Events that are older than `ttl`.
pub struct EventTtl {
    /// How long an Event is kept after it was last seen.
    ttl: Duration,
    sweep: Mutex<Sweep>,
}

/// The earliest time at which an Event was last seen, by block of revisions.
type OldestByBlock = HashMap<u64, Timestamp>;

#[derive(Default)]
struct Sweep {
    /// The last Event visited; `None` between sweeps.
    cursor: Option<ObjectName>,
    /// The first block that could still gain Events when this sweep began. Earlier ones can only lose them.
    open_block: u64,
    previous: OldestByBlock,
    current: OldestByBlock,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialEvent {
    metadata: PartialMetadata,
    series: Option<PartialSeries>,
    last_timestamp: Option<Time>,
    event_time: Option<MicroTime>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialMetadata {
    creation_timestamp: Option<Time>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialSeries {
    last_observed_time: Option<MicroTime>,
}

/// `None` if the Event is unreadable.
fn last_seen(object: &Object) -> Option<Timestamp> {
    let event: PartialEvent = serde_json::from_slice(&object.json()).ok()?;
    let series = event.series.and_then(|series| series.last_observed_time).map(|time| time.0);
    let last = event.last_timestamp.map(|time| time.0);
    let first = event.event_time.map(|time| time.0);
    let created = event.metadata.creation_timestamp.map(|time| time.0);
    Some([series, last, first, created].into_iter().flatten().max().unwrap_or(Timestamp::UNIX_EPOCH))
}

impl EventTtl {
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, sweep: Mutex::default() }
    }
}

impl Controller for EventTtl {
    fn name(&self) -> &'static str {
        "event-ttl-controller"
    }

    fn watches(&self, _resource: &Resource) -> bool {
        false
    }

    fn affected_keys(&self, _change: &Change, _view: &View) -> Vec<WorkKey> {
        Vec::new()
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![WorkKey::new(&EVENTS, "", "")]
    }

    /// Continues the sweep, or begins the next one.
    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        if now.mono < FIRST_SWEEP_DELAY {
            plan.requeue(FIRST_SWEEP_DELAY - now.mono);
            return plan;
        }

        let mut sweep = self.sweep.lock();
        let cursor = sweep.cursor.take();
        if cursor.is_none() {
            sweep.open_block = view.revision() / REVISIONS_PER_BLOCK;
            sweep.current.clear();
        }

        let is_expired = |seen: Timestamp| now.since(seen) >= self.ttl;
        let events = view.table(&EVENTS).into_iter().flat_map(|table| table.list(None, cursor.as_ref()));
        let mut parsed = 0;
        for (index, event) in events.enumerate() {
            let block = event.revision / REVISIONS_PER_BLOCK;
            let seen = sweep.previous.get(&block).copied().filter(|oldest| !is_expired(*oldest)).or_else(|| {
                parsed += 1;
                last_seen(event)
            });
            if let Some(seen) = seen.filter(|_| block < sweep.open_block) {
                sweep.current.entry(block).and_modify(|oldest| *oldest = seen.min(*oldest)).or_insert(seen);
            }

            if seen.is_some_and(is_expired) {
                let key = event.key.clone();
                let uid = event.meta.uid.clone();
                plan.push(Action::Delete { key, uid, revision: Some(event.revision), grace: None, propagation: None });
            }

            if parsed >= MAX_PARSED_PER_PLAN || index >= MAX_VISITED_PER_PLAN {
                sweep.cursor = Some(event.key.object.clone());
                plan.requeue(STEP_DELAY);
                return plan;
            }
        }

        sweep.previous = std::mem::take(&mut sweep.current);
        plan.requeue(SWEEP_INTERVAL);
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::{Value, json};

    fn event(name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": name, "namespace": "x"}, "involvedObject": {}})
    }

    /// Runs one sweep and returns its number of plans.
    fn sweep(cluster: &mut Cluster, controller: &EventTtl) -> usize {
        let key = controller.all_keys(&cluster.view()).remove(0);
        (1..100).find(|_| cluster.step(controller, &key).requeue_after == Some(SWEEP_INTERVAL)).unwrap()
    }

    #[test]
    fn event_expires_ttl_after_last_seen() {
        let mut cluster = Cluster::default();
        let controller = EventTtl::new(Duration::from_secs(3600));
        let mut repeated = event("e");
        repeated["lastTimestamp"] = "2026-01-02T03:14:05Z".into();
        cluster.put(repeated);
        cluster.advance(4199);
        sweep(&mut cluster, &controller);
        assert_eq!(cluster.names(&EVENTS), ["e"]);
        cluster.advance(1);
        sweep(&mut cluster, &controller);
        assert!(cluster.names(&EVENTS).is_empty());
    }

    #[test]
    fn later_sweeps_parse_only_new_and_expired_blocks() {
        let mut cluster = Cluster::default();
        let controller = EventTtl::new(Duration::from_secs(3600));
        for number in 0..2200 {
            cluster.put(event(&format!("e{number}")));
            cluster.advance(1);
        }

        assert_eq!(sweep(&mut cluster, &controller), 2200_usize.div_ceil(MAX_PARSED_PER_PLAN));
        assert_eq!(sweep(&mut cluster, &controller), 1);

        let renewed = WorkKey::new(&EVENTS, "x", "e0");
        let now = raftsman_apimachinery::time::format_seconds(cluster.time);
        cluster.edit(&renewed, |event| event["lastTimestamp"] = now.into());
        cluster.advance(1400 + 999);
        sweep(&mut cluster, &controller);
        assert_eq!(cluster.names(&EVENTS).len(), 1201);
        assert!(cluster.view().get(&renewed).is_some());
    }
}

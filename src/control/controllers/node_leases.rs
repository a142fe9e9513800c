//! Mirrors node heartbeats into the Leases in `kube-node-lease`, for clients such as `kubectl describe node`.
//!
//! Heartbeats themselves stay in the leader's memory. A new leader uses these Leases only to tell whether it had a
//! recent predecessor.

use crate::Heartbeats;
use crate::simulation::is_simulated;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use raftsman_api::heartbeat;
use raftsman_apimachinery::time;
use raftsman_reconciler::objects::{self, LEASES, NODES};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Resource, View};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const NAMESPACE: &str = "kube-node-lease";
/// Matches the kubelet's renew interval.
pub(crate) const MIN_RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// Below [`MIN_DURATION`], so that the Lease of a live node does not expire.
const MAX_RENEW_INTERVAL: Duration = Duration::from_secs(30);
/// Between those bounds, the cluster has 100 renewals a second.
const RENEW_INTERVAL_PER_NODE: Duration = Duration::from_millis(10);
/// A Lease is renewed up to this early, because `renewTime` is the time of the last heartbeat and not of the write.
const RENEW_TOLERANCE: Duration = Duration::from_secs(2);
/// `spec.leaseDurationSeconds`, as the kubelet sets it.
const MIN_DURATION: Duration = Duration::from_secs(40);
/// A Lease is renewed at most once in this many heartbeat intervals, even if that exceeds [`MAX_RENEW_INTERVAL`].
const HEARTBEATS_PER_RENEWAL: u32 = 6;
/// A Lease lasts at least this many heartbeat intervals.
const HEARTBEATS_PER_DURATION: u32 = 10;

pub(crate) fn renew_interval(view: &View, heartbeat_interval: Duration) -> Duration {
    let nodes = u32::try_from(view.table(&NODES).map_or(0, |table| table.len())).unwrap_or(u32::MAX);
    let by_nodes = RENEW_INTERVAL_PER_NODE.saturating_mul(nodes).clamp(MIN_RENEW_INTERVAL, MAX_RENEW_INTERVAL);
    by_nodes.max(heartbeat_interval * HEARTBEATS_PER_RENEWAL)
}

/// Shortens a delay so that it ends on a whole second of the leader's clock. The renewals of that second are then
/// concurrent, and share Raft entries and disk syncs.
fn aligned(delay: Duration, now: &Now) -> Duration {
    Duration::from_secs((now.mono + delay).as_secs()).saturating_sub(now.mono)
}

/// The time until a Lease that was renewed at `renewed` is due. In a small cluster, all are due at the same multiples of the
/// interval on the wall clock, under every leader, so that they share Raft entries and disk syncs.
fn time_until_due(view: &View, renewed: Timestamp, interval: Duration, now: &Now) -> Duration {
    let nodes = view.table(&NODES).map_or(0, |table| table.len());
    if interval > MIN_RENEW_INTERVAL || heartbeat::interval_for(nodes) > heartbeat::MIN_INTERVAL {
        return interval.saturating_sub(now.since(renewed));
    }

    let since_epoch = |time: Timestamp| Duration::try_from(time.as_duration()).unwrap_or_default();
    let latest = (since_epoch(renewed) + RENEW_TOLERANCE + interval).as_secs();
    let due = Duration::from_secs(latest - latest % interval.as_secs());

    due.saturating_sub(since_epoch(now.time))
}

/// Renews the Lease of every node that sends heartbeats.
pub struct NodeLeases {
    /// Heartbeats under this leadership.
    pub heartbeats: Arc<dyn Heartbeats>,
}

impl Controller for NodeLeases {
    fn name(&self) -> &'static str {
        "node-lease-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *NODES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let new = change.key().resource == *NODES && !change.deleted && change.previous.is_none();
        if new { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &NODES)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(node) = view.get(key).filter(|node| !is_simulated(node)) else { return plan };

        let heartbeat_interval = self.heartbeats.interval();
        let lease = Key::new(&LEASES, NAMESPACE, key.name());
        let interval = renew_interval(view, heartbeat_interval);
        let batched = |delay| if heartbeat_interval > heartbeat::MIN_INTERVAL { aligned(delay, now) } else { delay };

        let existing = objects::get::<Lease>(view, &lease);
        // A new leader keeps its predecessor's schedule, and so does not renew all Leases at once.
        let last_renewed = existing.as_ref().and_then(|(_, lease)| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0));
        let due_in =
            last_renewed.filter(|time| *time <= now.time).map(|time| time_until_due(view, time, interval, now));
        if let Some(due_in) = due_in.filter(|due_in| *due_in > RENEW_TOLERANCE) {
            plan.requeue(batched(due_in));
            return plan;
        }

        let age = |last| now.mono.saturating_sub(last);
        let max_age = MIN_RENEW_INTERVAL.max(heartbeat::idle_timeout(heartbeat_interval));
        let Some(age) = self.heartbeats.last_seen(key.name()).map(age).filter(|age| *age < max_age) else {
            // A new leader may not have heard a live node yet, whose Lease is about to expire.
            plan.requeue(batched(if now.mono < max_age { RENEW_TOLERANCE } else { MIN_RENEW_INTERVAL }));
            return plan;
        };

        plan.requeue(batched(time_until_due(view, now.time, interval, now)));

        let duration = MIN_DURATION.max(heartbeat_interval * HEARTBEATS_PER_DURATION).as_secs();
        let renewed = time::format_micros(now.time - jiff::SignedDuration::try_from(age).unwrap_or_default());
        plan.push(match existing {
            Some((object, _)) => Action::merge(&object, json!({ "spec": { "leaseDurationSeconds": duration, "renewTime": renewed } })),
            None => Action::Create {
                key: lease,
                object: json!({
                    "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                    "metadata": {
                        "name": key.name(), "namespace": NAMESPACE,
                        "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": key.name(), "uid": &*node.meta.uid }],
                    },
                    "spec": { "holderIdentity": key.name(), "leaseDurationSeconds": duration, "renewTime": renewed },
                }),
            },
        });

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HeartbeatTable;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use raftsman_reconciler::testing::Cluster;

    #[test]
    fn lease_is_renewed_only_while_the_node_sends_heartbeats() {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let leases = NodeLeases { heartbeats: heartbeats.clone() };
        let mut cluster = Cluster::default();
        let node = cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" } }));

        let renewed = |cluster: &Cluster| {
            let lease = cluster.json(&Key::new(&LEASES, NAMESPACE, "n1"));
            lease["spec"]["renewTime"].as_str().unwrap().to_owned()
        };

        // To a multiple of the interval.
        cluster.advance(5);
        cluster.step(&leases, &node.key);
        assert!(cluster.names(&LEASES).is_empty(), "no heartbeat yet");

        heartbeats.record("n1", cluster.mono);
        cluster.step(&leases, &node.key);
        let first = renewed(&cluster);

        cluster.advance(3);
        let early = cluster.step(&leases, &node.key);
        assert_eq!((early.is_empty(), early.requeue_after), (true, Some(Duration::from_secs(7))));

        cluster.advance(5);
        heartbeats.record("n1", cluster.mono);
        cluster.advance(2);
        let plan = cluster.step(&leases, &node.key);
        assert_eq!(plan.requeue_after, Some(MIN_RENEW_INTERVAL));
        let second = renewed(&cluster);
        assert_eq!(time::elapsed(&first, &second), Some(8), "renewTime is the time of the heartbeat");

        cluster.advance(20);
        cluster.step(&leases, &node.key);
        assert_eq!(renewed(&cluster), second, "a silent node is not renewed");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Each step is how early the timer fires, and the age of the node's last heartbeat then.
        #[test]
        fn leases_of_a_small_cluster_are_renewed_together_and_in_time(
            start in 0..10_000_u64,
            steps in prop::collection::vec((0..100_u64, 0..1000_u64), 6),
        ) {
            let millis = Duration::from_millis;
            let mut cluster = Cluster::default();
            let node = cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" } }));
            cluster.time += millis(start);
            cluster.mono = MIN_RENEW_INTERVAL;

            let mut last_write = cluster.time;
            for (early, age) in steps {
                // Each step has a new leader.
                let heartbeats = Arc::new(HeartbeatTable::default());
                heartbeats.record("n1", cluster.mono - millis(age));

                let plan = cluster.step(&NodeLeases { heartbeats }, &node.key);
                prop_assert!(!plan.is_empty());
                prop_assert!(cluster.now().since(last_write) <= MIN_RENEW_INTERVAL + RENEW_TOLERANCE);
                last_write = cluster.time;

                let delay = plan.requeue_after.unwrap();
                prop_assert!(delay > RENEW_TOLERANCE);
                prop_assert_eq!((cluster.time + delay).as_millisecond() % 10_000, 0);
                cluster.time += delay - millis(early);
            }
        }
    }

    #[test]
    fn lease_in_a_large_cluster_does_not_expire_across_a_failover() {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let mut cluster = Cluster::default();
        for number in 0..3000 {
            cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": format!("n{number}") } }));
        }

        let key = Key::new(&NODES, "", "n0");
        heartbeats.record("n0", cluster.mono);
        assert_eq!(cluster.step(&NodeLeases { heartbeats }, &key).requeue_after, Some(MAX_RENEW_INTERVAL));

        cluster.time += MAX_RENEW_INTERVAL;
        let successor = NodeLeases { heartbeats: Arc::new(HeartbeatTable::default()) };
        let retry = cluster.step(&successor, &key).requeue_after.unwrap();
        assert!(MAX_RENEW_INTERVAL + retry < MIN_DURATION);
    }

    #[test]
    fn long_heartbeat_interval_stretches_and_aligns_renewals() {
        let heartbeats = Arc::new(HeartbeatTable::default());
        let mut cluster = Cluster::default();
        let node = cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" } }));
        heartbeats.record_interval(heartbeat::MAX_INTERVAL, Duration::ZERO);
        heartbeats.record("n1", Duration::ZERO);
        cluster.mono = Duration::from_millis(10_400);
        let plan = cluster.step(&NodeLeases { heartbeats }, &node.key);
        assert_eq!(plan.requeue_after, Some(Duration::from_millis(59_600)));
        assert_eq!(cluster.json(&Key::new(&LEASES, NAMESPACE, "n1"))["spec"]["leaseDurationSeconds"], 100);
    }
}

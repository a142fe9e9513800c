//! Zone-aware eviction: evicts pods from lost nodes, unless so many are lost that a network partition is the likelier
//! cause.
//!
//! Follows upstream's node lifecycle controller (`--unhealthy-zone-threshold`, `--large-cluster-size-threshold`,
//! `--secondary-node-eviction-rate`), except for `--node-eviction-rate`: outside a disruption, lost nodes are evicted
//! without a rate limit.

use super::taints::Eviction;
use super::{NodeLifecycle, conditions, taints};
use crate::NodeSummary;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::{Action, Now, Plan};
use raftsman_state::{Object, View};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";
/// A zone is disrupted when at least this percentage of its nodes is unhealthy.
const UNHEALTHY_ZONE_PERCENT: usize = 55;
/// Fewer unhealthy nodes than this never count as a disruption.
const MIN_UNHEALTHY_NODES: usize = 3;
/// A disrupted zone with more nodes than this is evicted one node at a time; a smaller one not at all.
const LARGE_ZONE_THRESHOLD: usize = 50;
/// Time between evictions in a large disrupted zone.
const SECONDARY_EVICTION_INTERVAL: Duration = Duration::from_secs(100);
/// How often postponed evictions are reconsidered.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

struct ZoneNode {
    object: Arc<Object>,
    /// The node's status is `Ready`.
    is_ready: bool,
    evicted_since: Option<Timestamp>,
    /// The node sends heartbeats and does not report `Ready=False`.
    healthy: bool,
    /// The node is lost but has no eviction taint yet.
    needs_eviction: bool,
    /// When to check again a node that is not ready and has no eviction taint, but is within its grace period.
    recheck_in: Option<Duration>,
}

impl ZoneNode {
    fn new(lifecycle: &NodeLifecycle, view: &View, object: &Arc<Object>, now: &Now) -> Option<Self> {
        let left = lifecycle.remaining(view, object, now);
        // Nodes that are partitioned together go silent at slightly different times. Use half the grace period, so that
        // the first lost node is not mistaken for the only one.
        let threshold = lifecycle.grace_period() / 2;

        if NodeSummary::of(object).is_settled {
            let object = object.clone();
            let healthy = left > threshold;
            return Some(Self {
                object,
                is_ready: true,
                evicted_since: None,
                healthy,
                needs_eviction: false,
                recheck_in: None,
            });
        }

        let node = objects::decode::<Node>(object)?;
        let ready = conditions::ready_status(&node);
        let has_recent_heartbeat = if ready == Some("Unknown") {
            // A restarted grace period is no evidence that a lost node has recovered.
            let last_seen = lifecycle.heartbeats.last_seen(object.key.name());
            last_seen.is_some_and(|at| now.mono.saturating_sub(at) < threshold)
        } else {
            left > threshold
        };

        // A node whose heartbeats have resumed will report its status itself.
        let lost_in = if ready == Some("False") { lifecycle.shutdown_delay(&node, now) } else { left };
        let lost = ready != Some("True") && lost_in.is_zero();
        let evicted_since = taints::evicted_since(&node);
        let is_evicted = evicted_since.is_some();

        Some(Self {
            object: object.clone(),
            healthy: has_recent_heartbeat && ready != Some("False"),
            needs_eviction: lost && !is_evicted,
            recheck_in: (ready != Some("True") && !lost && !is_evicted)
                .then_some(lost_in.min(lifecycle.grace_period())),
            is_ready: ready == Some("True"),
            evicted_since,
        })
    }

    fn node(&self) -> Option<Arc<Node>> {
        objects::decode::<Node>(&self.object)
    }

    fn patch(&self, taints: impl serde::Serialize) -> Action {
        Action::patch(&self.object, json!({ "spec": { "taints": taints } }))
    }
}

/// Adds eviction taints to lost nodes, and removes them all when no healthy node is left.
pub(super) fn evict(lifecycle: &NodeLifecycle, view: &View, now: &Now) -> Plan {
    let mut plan = Plan::none();

    let mut zones: BTreeMap<(&str, &str), Vec<ZoneNode>> = BTreeMap::new();
    for object in view.list(&NODES, None) {
        let label = |name| object.meta.label(name).unwrap_or("");
        let member = ZoneNode::new(lifecycle, view, object, now);
        zones.entry((label(REGION), label(ZONE))).or_default().extend(member);
    }

    let members = || zones.values().flatten();
    // The end of a restarted grace period changes no object: the node is already marked.
    if let Some(delay) = members().filter_map(|member| member.recheck_in).min() {
        plan.requeue(delay);
    }

    if !members().any(|member| member.healthy) {
        // Nodes that are still `Ready` may be silent only briefly, so wait until none is.
        let none_ready = members().all(|member| !member.is_ready);
        for member in members().filter(|member| none_ready && member.evicted_since.is_some()) {
            let Some(node) = member.node() else { continue };
            if let Some(kept) = taints::without_eviction(&node) {
                plan.push(member.patch(kept));
            }
        }

        if members().any(|member| member.needs_eviction) {
            plan.requeue(RECHECK_INTERVAL);
        }
        return plan;
    }

    for zone in zones.values() {
        let candidates = zone.iter().filter(|member| member.needs_eviction);
        let chosen: Vec<&ZoneNode> = match eviction_rate(zone, now.time) {
            EvictionRate::All => candidates.collect(),
            // The node that has been lost the longest.
            EvictionRate::One => candidates
                .min_by_key(|member| {
                    (member.node().and_then(|node| conditions::ready_transition_time(&node)), member.object.key.clone())
                })
                .into_iter()
                .collect(),
            EvictionRate::None => Vec::new(),
        };

        for member in &chosen {
            if let Some(desired) = member.node().and_then(|node| taints::desired(view, &node, Eviction::Start, now)) {
                plan.push(member.patch(desired));
            }
        }

        if zone.iter().filter(|member| member.needs_eviction).count() > chosen.len() {
            plan.requeue(RECHECK_INTERVAL);
        }
    }

    plan
}

/// How many nodes of a zone may be evicted now.
#[derive(Debug, PartialEq, Eq)]
enum EvictionRate {
    All,
    One,
    None,
}

fn eviction_rate(zone: &[ZoneNode], now: Timestamp) -> EvictionRate {
    let unhealthy = zone.iter().filter(|member| !member.healthy).count();
    let disrupted = unhealthy >= MIN_UNHEALTHY_NODES && unhealthy * 100 >= zone.len() * UNHEALTHY_ZONE_PERCENT;
    // Another zone is healthy, so the pods of a fully lost zone can move there.
    if !disrupted || unhealthy == zone.len() {
        return EvictionRate::All;
    }
    let last = zone.iter().filter_map(|member| member.evicted_since).max();
    let waited = last.is_none_or(|last| {
        Duration::try_from(now.duration_since(last)).is_ok_and(|elapsed| elapsed >= SECONDARY_EVICTION_INTERVAL)
    });
    if zone.len() > LARGE_ZONE_THRESHOLD && waited { EvictionRate::One } else { EvictionRate::None }
}

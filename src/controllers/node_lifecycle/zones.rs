//! From which nodes pods are evicted: from those that are lost, unless so many are lost that it is the network, and not they.
//!
//! The rules are those of upstream's node life-cycle controller (`--unhealthy-zone-threshold`, `--large-cluster-size-threshold`,
//! `--secondary-node-eviction-rate`), but for its `--node-eviction-rate`: where nodes are lost one by one, all of their pods go
//! at once.

use super::{NodeLifecycle, judge, taints};
use crate::objects::{self, NODES};
use crate::{Action, Now, Plan};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use raftsman_state::{Object, View};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";
/// From so many unhealthy nodes in a hundred on, a zone is disrupted …
const DISRUPTED_PERCENT: usize = 55;
/// … if there are at least so many.
const DISRUPTED_LEAST: usize = 3;
/// In a disrupted zone with more nodes than this, one node is evicted from now and then; in a smaller one, none.
const LARGE: usize = 50;
/// That is the time between two.
const SELDOM: Duration = Duration::from_secs(100);
/// How often nodes are looked at again from which nobody is evicted yet.
const WITHHELD: Duration = Duration::from_secs(1);

/// A node of a zone.
struct Member {
    object: Arc<Object>,
    node: Arc<Node>,
    /// It gives signs of life, and says nothing bad of itself.
    healthy: bool,
    /// Its pods are to go, and have not been told so.
    condemned: bool,
}

impl Member {
    fn new(lifecycle: &NodeLifecycle, view: &View, object: &Arc<Object>, now: &Now) -> Option<Self> {
        let node = objects::decode::<Node>(object)?;
        let left = lifecycle.left(view, object, now);
        // Nodes that are cut off together fall silent together, but not in the same moment: the first one that is lost must not be
        // taken for the only one.
        let heard = left > lifecycle.grace / 2;
        let ready = judge::ready(&node);
        // One that is heard of again will say how it is.
        let lost = ready == Some("False") || ready != Some("True") && left.is_zero();
        let condemned = lost && taints::evicted_since(&node).is_none();
        Some(Self { object: object.clone(), healthy: heard && ready != Some("False"), condemned, node })
    }

    fn patch(&self, taints: impl serde::Serialize) -> Action {
        Action::patch(&self.object, json!({ "spec": { "taints": taints } }))
    }
}

/// Taints the nodes whose pods are to go, and takes that back when no node at all is left to go to.
pub(super) fn evict(lifecycle: &NodeLifecycle, view: &View, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let mut zones: BTreeMap<(&str, &str), Vec<Member>> = BTreeMap::new();
    for object in view.list(&NODES, None) {
        let label = |name| object.meta.label(name).unwrap_or("");
        let member = Member::new(lifecycle, view, object, now);
        zones.entry((label(REGION), label(ZONE))).or_default().extend(member);
    }
    let members = || zones.values().flatten();
    if !members().any(|member| member.healthy) {
        // Those that are only silent for a moment may still be judged.
        let judged = members().all(|member| judge::ready(&member.node) != Some("True"));
        for member in members().filter(|_| judged) {
            if let Some(kept) = taints::without_eviction(&member.node) {
                plan.push(member.patch(kept));
            }
        }
        if members().any(|member| member.condemned) {
            plan.requeue(WITHHELD);
        }
        return plan;
    }
    for zone in zones.values() {
        let condemned = zone.iter().filter(|member| member.condemned);
        let chosen: Vec<&Member> = match pace(zone, now.time) {
            Pace::AtOnce => condemned.collect(),
            // The one that is lost for the longest time.
            Pace::One => condemned
                .min_by_key(|member| (judge::since(&member.node), member.object.key.clone()))
                .into_iter()
                .collect(),
            Pace::None => Vec::new(),
        };
        for member in &chosen {
            plan.chain(
                taints::wanted(&member.node, true, now).map(|wanted| member.patch(wanted)).into_iter().collect(),
            );
        }
        if zone.iter().filter(|member| member.condemned).count() > chosen.len() {
            plan.requeue(WITHHELD);
        }
    }
    plan
}

/// How many nodes of a zone may be evicted from.
#[derive(Debug, PartialEq, Eq)]
enum Pace {
    AtOnce,
    One,
    None,
}

fn pace(zone: &[Member], now: Timestamp) -> Pace {
    let unhealthy = zone.iter().filter(|member| !member.healthy).count();
    let disrupted = unhealthy >= DISRUPTED_LEAST && unhealthy * 100 >= zone.len() * DISRUPTED_PERCENT;
    // A zone that is lost as a whole has other zones beside it: its pods go there.
    if !disrupted || unhealthy == zone.len() {
        return Pace::AtOnce;
    }
    let last = zone.iter().filter_map(|member| taints::evicted_since(&member.node)).max();
    let waited =
        last.is_none_or(|last| Duration::try_from(now.duration_since(last)).is_ok_and(|passed| passed >= SELDOM));
    if zone.len() > LARGE && waited { Pace::One } else { Pace::None }
}

//! Taints that follow from a node's conditions and from `spec.unschedulable`.

use super::conditions;
use crate::node_summary::{HUGE_PAGES_TAINT, PRESSURES};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_reconciler::Now;
use raftsman_state::View;
use raftsman_state::level::cluster_level;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Release 0.2.0 never removes [`HUGE_PAGES_TAINT`], so after a rollback the node would stay unschedulable.
const HUGE_PAGES_TAINT_LEVEL: u32 = 5;

/// Whether this controller manages a taint.
fn is_managed(taint: &Taint) -> bool {
    let state = matches!(taint.key.as_str(), NOT_READY | UNREACHABLE) && taint.effect != "PreferNoSchedule";
    let pressure = PRESSURES.iter().any(|(_, key)| *key == taint.key) || taint.key == UNSCHEDULABLE;
    state || (pressure && taint.effect == "NoSchedule")
}

fn is_eviction(taint: &Taint) -> bool {
    matches!(taint.key.as_str(), NOT_READY | UNREACHABLE) && taint.effect == "NoExecute"
}

/// When the node got its `not-ready` or `unreachable` `NoExecute` taint.
pub(super) fn evicted_since(node: &Node) -> Option<Timestamp> {
    let taint = node.spec.as_ref()?.taints.iter().flatten().find(|taint| is_eviction(taint))?;
    // A taint without `timeAdded` was set manually.
    Some(taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
}

/// When the node got its `not-ready` taint, on a leader's clock.
pub(super) fn not_ready_since(node: &Node) -> Option<Timestamp> {
    let taint = node.spec.as_ref()?.taints.iter().flatten().find(|taint| taint.key == NOT_READY)?;
    Some(taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
}

/// The node's taints without those eviction taints; `None` if it has none.
pub(super) fn without_eviction(node: &Node) -> Option<Vec<&Taint>> {
    let current = node.spec.as_ref()?.taints.as_ref()?;
    let kept: Vec<&Taint> = current.iter().filter(|taint| !is_eviction(taint)).collect();
    (kept.len() < current.len()).then_some(kept)
}

/// Whether an unready node may get its first `NoExecute` taint. Only the rate-limited eviction of its zone starts one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Eviction {
    Start,
    /// Keep the `NoExecute` taint current if the node has one already.
    Continue,
}

/// The taints that the node should have; `None` if they are current.
pub(super) fn desired(view: &View, node: &Node, eviction: Eviction, now: &Now) -> Option<Vec<Taint>> {
    let evict = eviction == Eviction::Start || evicted_since(node).is_some();
    let current = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
    let state = match conditions::ready_status(node) {
        Some("True") => None,
        Some("Unknown") => Some(UNREACHABLE),
        _ => Some(NOT_READY),
    };

    let mut managed: Vec<(&str, &str)> = state.iter().map(|key| (*key, "NoSchedule")).collect();
    managed.extend(state.map(|key| (key, "NoExecute")));
    let active = PRESSURES.iter().filter(|(kind, _)| conditions::condition(node, kind) == Some("True"));
    let active = active.filter(|(_, key)| *key != HUGE_PAGES_TAINT || cluster_level(view) >= HUGE_PAGES_TAINT_LEVEL);
    managed.extend(active.map(|(_, key)| (*key, "NoSchedule")));
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        managed.push((UNSCHEDULABLE, "NoSchedule"));
    }

    let is_desired = |taint: &Taint| managed.contains(&(taint.key.as_str(), taint.effect.as_str()));
    let mut taints: Vec<Taint> =
        current.iter().filter(|taint| !is_managed(taint) || is_desired(taint)).cloned().collect();
    for (key, effect) in managed {
        let exists = taints.iter().any(|taint| taint.key == key && taint.effect == effect);
        if !exists && (evict || effect != "NoExecute") {
            let time_added = Some(Time(now.time));
            taints.push(Taint { key: key.to_owned(), effect: effect.to_owned(), value: None, time_added });
        }
    }

    (taints != current).then_some(taints)
}

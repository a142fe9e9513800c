//! Ranks pods for deletion on scale-down (upstream's `ActivePodsWithRanks`).
//!
//! Mirrors Kubernetes' `pkg/controller/controller_utils.go`.

use super::Owner;
use jiff::Timestamp;
use raftsman_reconciler::objects::PODS;
use raftsman_reconciler::ownership::dependents;
use raftsman_reconciler::pod_summary::{Phase, SummarizedPod};
use raftsman_reconciler::{Now, pods};
use raftsman_state::View;
use std::cmp::Reverse;
use std::collections::HashMap;

/// The deletion criteria of a pod, most important first. The lowest rank is deleted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    assigned: bool,
    phase: u8,
    ready: bool,
    cost: i32,
    colocated: Reverse<usize>,
    ready_for: i32,
    restarts: Reverse<i32>,
    age: i32,
    uid: &'a str,
}

/// Sorts so that those to be deleted come first.
pub(super) fn sort(view: &View, owner: &Owner, active: &mut [SummarizedPod<'_>], now: &Now) {
    let nodes = related_per_node(view, owner, active);
    active.sort_by_cached_key(|pod| rank(*pod, &nodes, now.time));
}

/// Active pods on each node, of this owner and of the others under the same controller (a Deployment's ReplicaSets).
fn related_per_node<'a>(view: &'a View, owner: &Owner, active: &[SummarizedPod<'a>]) -> HashMap<&'a str, usize> {
    let mut nodes = HashMap::new();
    let mut count = |node: &'a str| *nodes.entry(node).or_insert(0) += 1;
    active.iter().filter_map(|&(pod, _)| pods::bound_node(pod)).for_each(&mut count);

    let namespace = owner.subject.namespace();
    if let Some(controller) = owner.subject.object.meta.controller() {
        let siblings = view.by_owner(&controller.uid).filter(|sibling| sibling.key.namespace() == namespace);
        for sibling in siblings.filter(|sibling| *sibling.meta.uid != *owner.subject.uid()) {
            let related = dependents(view, sibling).filter(|pod| pod.key.resource == *PODS && !pod.meta.deleting);
            related.filter_map(|pod| pods::bound_node(pod)).for_each(&mut count);
        }
    }

    nodes
}

fn rank<'a>((object, pod): SummarizedPod<'a>, nodes: &HashMap<&str, usize>, now: Timestamp) -> Rank<'a> {
    Rank {
        assigned: pod.bound,
        phase: match pod.phase {
            Phase::Pending => 0,
            Phase::Running => 2,
            _ => 1,
        },
        ready: pod.ready,
        cost: pod.deletion_cost,
        colocated: Reverse(pods::bound_node(object).and_then(|node| nodes.get(node)).copied().unwrap_or(0)),
        ready_for: log_age(pod.ready_since, now),
        restarts: Reverse(pod.max_restarts),
        age: log_age(pod.created, now),
        uid: &object.meta.uid,
    }
}

/// The age's order of magnitude: pods that are about as old are told apart by uid, so that no zone or node is favoured.
fn log_age(since: Option<Timestamp>, now: Timestamp) -> i32 {
    since.map_or(-1, |since| match now.duration_since(since).as_secs() {
        seconds if seconds > 0 => i32::try_from(seconds.ilog2()).unwrap_or(i32::MAX),
        _ => 0,
    })
}

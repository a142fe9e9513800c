//! Batching of consecutive equivalent pods whose requirements are node-local: the first pod's node ranking is reused,
//! and only the node just chosen is evaluated again.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/runtime/batch.go`.

use crate::cycle_state::CycleState;
use crate::extender::ExtenderInput;
use crate::index::NodeId;
use crate::{Decision, Index, PodInfo, Scheduler};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// A feasible node, ordered by score, then by evaluation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeScore {
    pub total: i64,
    pub order: Reverse<usize>,
    /// The part of the score that does not change when a pod is placed on the node.
    pub stable: i64,
    pub node: NodeId,
}

/// The ranking shared by a batch. Must be reset if another pod is placed in between.
#[derive(Default)]
pub struct Batch {
    template: Option<Arc<PodInfo>>,
    nodes: BinaryHeap<NodeScore>,
    /// The node chosen for the previous pod.
    last: Option<NodeScore>,
}

/// Whether two pods have the same node requirements.
fn is_equivalent(pod: &PodInfo, other: &PodInfo) -> bool {
    let (Some(placement), Some(other_placement)) = (&pod.placement, &other.placement) else { return false };
    pod.key.namespace() == other.key.namespace()
        && pod.priority == other.priority
        && pod.requests == other.requests
        && pod.non_zero_requests == other.non_zero_requests
        && pod.ports == other.ports
        && pod.disks == other.disks
        && pod.claims == other.claims
        && placement.scheduler == other_placement.scheduler
        && placement.node_selector == other_placement.node_selector
        && placement.affinity == other_placement.affinity
        && placement.tolerations == other_placement.tolerations
        && placement.images == other_placement.images
}

impl Batch {
    /// Chooses a node, reusing the batch's ranking if the pod is equivalent to the previous ones.
    pub fn schedule(
        &mut self,
        scheduler: &Scheduler,
        index: &Index,
        pod: &Arc<PodInfo>,
        extenders: ExtenderInput<'_>,
    ) -> Decision {
        if extenders.checks_nodes || index.nomination(&pod.key).is_some() {
            self.reset();
            return scheduler.schedule(index, pod, extenders);
        }

        if self.template.as_ref().is_some_and(|template| is_equivalent(template, pod))
            && let Some(decision) = self.next(scheduler, index, pod)
        {
            return decision;
        }

        self.reset();
        let (decision, scores) = scheduler.search(index, pod, extenders);
        if let Decision::Bind(_) = decision
            && !scores.is_empty()
        {
            self.nodes = scores.into();
            self.last = self.nodes.pop();
            self.template = Some(pod.clone());
        }

        decision
    }

    pub fn reset(&mut self) {
        *self = Self::default();
    }

    fn next(&mut self, scheduler: &Scheduler, index: &Index, pod: &PodInfo) -> Option<Decision> {
        let mut state = CycleState::new(scheduler.plugins(), pod, index).ok().filter(CycleState::is_local)?;
        if let Some(last) = self.last.take()
            && let Some(node) = index.nodes.get(last.node)
            && state.filter(node, node).is_none()
        {
            self.nodes.push(NodeScore { total: last.stable.saturating_add(state.variable(node)), ..last });
        }
        self.last = self.nodes.pop();
        let best = index.nodes.get(self.last?.node)?;

        // Only a full search can find a substitute for a node that is not connected.
        index.is_connected(best).then(|| Decision::Bind(best.name.clone()))
    }
}

#[cfg(test)]
mod tests;

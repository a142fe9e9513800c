//! The `NodeUnschedulable` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/nodeunschedulable/node_unschedulable.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection, taint_toleration};
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::Taint;

/// Rejects cordoned nodes, unless the pod tolerates the `unschedulable` taint.
pub struct NodeUnschedulable;

struct Cordoned;

impl Plugin for NodeUnschedulable {
    fn name(&self) -> &'static str {
        "NodeUnschedulable"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        let taint = Taint {
            key: "node.kubernetes.io/unschedulable".to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        let tolerations = pod.placement.as_ref().map(|placement| &placement.tolerations[..]).unwrap_or_default();
        match taint_toleration::untolerated(tolerations, &[taint]) {
            Some(_) => PreFilterResult::evaluate(Cordoned),
            None => PreFilterResult::Skip,
        }
    }

    fn should_requeue(&self, _pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        matches!(event, ClusterEvent::Node { before, after: Some(after) }
            if !after.unschedulable && before.as_ref().is_none_or(|before| before.unschedulable))
    }
}

impl NodeEvaluator<'_> for Cordoned {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        node.unschedulable.then(|| Rejection::unresolvable("node(s) were unschedulable"))
    }
}

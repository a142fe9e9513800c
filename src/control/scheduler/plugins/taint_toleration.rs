//! The `TaintToleration` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/tainttoleration/taint_toleration.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection, normalized_reverse};
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use raftsman_api::taints::tolerates;

/// Rejects nodes with untolerated `NoSchedule` or `NoExecute` taints, and scores untolerated `PreferNoSchedule` taints
/// down.
pub struct TaintToleration;

struct Tolerations<'a>(&'a [Toleration]);

/// The first `NoSchedule` or `NoExecute` taint that is not tolerated.
pub(crate) fn untolerated<'a>(tolerations: &[Toleration], taints: &'a [Taint]) -> Option<&'a Taint> {
    let is_hard = |taint: &&Taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
    taints.iter().filter(is_hard).find(|taint| !tolerated(tolerations, taint))
}

fn tolerated(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

fn tolerations(pod: &PodInfo) -> &[Toleration] {
    pod.placement.as_ref().map(|placement| &placement.tolerations[..]).unwrap_or_default()
}

impl Plugin for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn weight(&self) -> i64 {
        3
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        PreFilterResult::evaluate(Tolerations(tolerations(pod)))
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        let ClusterEvent::Node { before, after: Some(after) } = event else { return false };
        let is_blocked = |taints: &[Taint]| untolerated(tolerations(pod), taints).is_some();
        !is_blocked(&after.taints) && before.as_ref().is_none_or(|before| is_blocked(&before.taints))
    }
}

impl<'a> NodeEvaluator<'a> for Tolerations<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        let taint = untolerated(self.0, &node.taints)?;
        let value = taint.value.as_deref().unwrap_or("");
        Some(Rejection::unresolvable(format!("node(s) had untolerated taint {{{}: {value}}}", taint.key)))
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        let count = |node: &&NodeInfo| {
            let is_avoided = |taint: &&Taint| taint.effect == "PreferNoSchedule" && !tolerated(self.0, taint);
            i64::try_from(node.taints.iter().filter(is_avoided).count()).unwrap_or(i64::MAX)
        };
        normalized_reverse(nodes.iter().map(count).collect())
    }
}

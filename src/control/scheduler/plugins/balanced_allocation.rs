//! The `NodeResourcesBalancedAllocation` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/noderesources/balanced_allocation.go`.

use super::{MAX_NODE_SCORE, NodeEvaluator, Plugin, PreFilterResult};
use crate::amounts::ResourceName;
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};

/// Prefers nodes whose resources are used more evenly with the pod than without it.
pub struct BalancedAllocation {
    /// CPU and memory by default.
    pub resources: Vec<ResourceName>,
}

impl Default for BalancedAllocation {
    fn default() -> Self {
        Self { resources: vec![ResourceName::Cpu, ResourceName::Memory] }
    }
}

/// The pod's request for each resource.
struct Balance<'a>(Vec<(&'a ResourceName, i128)>);

impl Plugin for BalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        let requested: Vec<(&ResourceName, i128)> =
            self.resources.iter().map(|resource| (resource, pod.requests.get_by(resource))).collect();
        if requested.iter().any(|(_, requested)| *requested > 0) {
            PreFilterResult::evaluate(Balance(requested))
        } else {
            PreFilterResult::Skip
        }
    }

    fn should_requeue(&self, _pod: &PodInfo, _event: &ClusterEvent, _index: &Index) -> bool {
        false
    }
}

/// Most amounts fit in 64 bits, which convert faster.
fn float(amount: i128) -> f64 {
    i64::try_from(amount).map_or(amount as f64, |amount| amount as f64)
}

/// The standard deviation.
fn deviation(mut fractions: impl Iterator<Item = f64>) -> f64 {
    match (fractions.next(), fractions.next(), fractions.next()) {
        // For two values, it is half their difference.
        (Some(first), Some(second), None) => (first - second).abs() / 2.0,
        (Some(first), Some(second), Some(third)) => {
            let all: Vec<f64> = [first, second, third].into_iter().chain(fractions).collect();
            let count = all.len() as f64;
            let mean = all.iter().sum::<f64>() / count;
            (all.iter().map(|fraction| (fraction - mean) * (fraction - mean)).sum::<f64>() / count).sqrt()
        }
        _ => 0.0,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    WithPod,
    WithoutPod,
}

impl Balance<'_> {
    /// How evenly the node's resources are used.
    fn evenness(&self, node: &NodeInfo, usage: Usage) -> i64 {
        let fraction = |(resource, requested): &(&ResourceName, i128)| {
            let allocatable = node.allocatable.get_by(resource);
            let used = node.used.get_by(resource) + if usage == Usage::WithPod { *requested } else { 0 };
            // Extended resources count only for pods that request them.
            let counts = allocatable > 0 && (*requested > 0 || !matches!(resource, ResourceName::Other(_)));
            counts.then(|| (float(used) / float(allocatable)).clamp(0.0, 1.0))
        };
        ((1.0 - deviation(self.0.iter().filter_map(fraction))) * MAX_NODE_SCORE as f64) as i64
    }
}

impl<'a> NodeEvaluator<'a> for Balance<'_> {
    fn has_stable_score(&self) -> bool {
        false
    }

    fn scores_preference(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        let score = |node: &&NodeInfo| {
            let gain = self.evenness(node, Usage::WithPod) - self.evenness(node, Usage::WithoutPod);
            MAX_NODE_SCORE / 2 + (MAX_NODE_SCORE / 2 + gain) / 2
        };
        Some(nodes.iter().map(score).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_standard_deviation() {
        let of = |fractions: &[f64]| (deviation(fractions.iter().copied()) * 100.0).round();
        assert_eq!(
            [of(&[0.3]), of(&[0.2, 0.6]), of(&[0.5, 0.5, 0.5]), of(&[0.0, 0.0, 1.0, 1.0])],
            [0.0, 20.0, 0.0, 50.0]
        );
    }
}

//! Scoring strategies of `NodeResourcesFit` (`NodeResourcesFitArgs.scoringStrategy`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/noderesources/least_allocated.go`, `most_allocated.go` and
//! `requested_to_capacity_ratio.go`.

use super::MAX_NODE_SCORE;
use crate::amounts::{ResourceName, percent};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Strategy {
    /// Prefers nodes with the most free resources.
    #[default]
    LeastAllocated,
    /// Prefers the fullest nodes (bin packing).
    MostAllocated,
    /// A piecewise linear function through these points, which are sorted by utilization.
    RequestedToCapacityRatio(Vec<ShapePoint>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShapePoint {
    /// In percent.
    pub utilization: i64,
    pub score: i64,
}

/// A scored resource of a node, with the pod's request counted as used.
pub struct ResourceUsage {
    pub weight: i64,
    pub used: i128,
    pub allocatable: i128,
}

/// A strategy and the weighted resources that it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scoring {
    pub strategy: Strategy,
    pub resources: Vec<(ResourceName, i64)>,
}

impl Default for Scoring {
    fn default() -> Self {
        Self { strategy: Strategy::default(), resources: vec![(ResourceName::Cpu, 1), (ResourceName::Memory, 1)] }
    }
}

/// The score at `utilization`, by linear interpolation between the points.
fn interpolate(points: &[ShapePoint], utilization: i64) -> i64 {
    let Some(next) = points.iter().position(|point| utilization <= point.utilization) else {
        return points.last().map_or(0, |last| last.score);
    };
    let to = points[next];
    let Some(from) = points[..next].last() else { return to.score };

    from.score + (to.score - from.score) * (utilization - from.utilization) / (to.utilization - from.utilization).max(1)
}

impl Scoring {
    fn resource_score(&self, used: i128, allocatable: i128) -> i64 {
        let used = used.clamp(0, allocatable);
        match &self.strategy {
            Strategy::LeastAllocated => percent(allocatable - used, allocatable),
            Strategy::MostAllocated => percent(used, allocatable),
            Strategy::RequestedToCapacityRatio(points) => interpolate(points, percent(used, allocatable)),
        }
    }

    /// The weighted mean of the resource scores.
    pub fn node_score(&self, resources: impl Iterator<Item = ResourceUsage>) -> i64 {
        let ratio = matches!(self.strategy, Strategy::RequestedToCapacityRatio(_));

        let mut sum = 0_i64;
        let mut weights = 0_i64;
        for ResourceUsage { weight, used, allocatable } in resources.filter(|resource| resource.allocatable > 0) {
            let score = self.resource_score(used, allocatable);
            // As upstream, `RequestedToCapacityRatio` ignores resources that score zero.
            if score > 0 || !ratio {
                sum = sum.saturating_add(score.saturating_mul(weight));
                weights = weights.saturating_add(weight);
            }
        }

        match weights {
            ..=0 => 0,
            weights if ratio => (sum.saturating_add(weights / 2) / weights).min(MAX_NODE_SCORE),
            weights => sum / weights,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_by_strategy() {
        let score = |strategy: Strategy, used: [i128; 2]| {
            let scoring = Scoring { strategy, ..Scoring::default() };
            let usage = |weight, used| ResourceUsage { weight, used, allocatable: 1000 };
            scoring.node_score([usage(1, used[0]), usage(3, used[1])].into_iter())
        };
        let point = |utilization, score| ShapePoint { utilization, score };
        let ratio = || Strategy::RequestedToCapacityRatio(vec![point(0, 0), point(50, 100), point(100, 20)]);
        assert_eq!(score(Strategy::LeastAllocated, [0, 1000]), 25);
        assert_eq!(score(Strategy::MostAllocated, [0, 1000]), 75);
        assert_eq!([score(ratio(), [500, 500]), score(ratio(), [0, 1000]), score(ratio(), [250, 750])], [100, 20, 58]);
        assert_eq!(score(Strategy::LeastAllocated, [i128::MAX / 200, 2000]), 0, "usage exceeds allocatable");
    }
}

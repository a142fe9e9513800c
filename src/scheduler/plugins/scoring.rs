//! Scoring strategies of `NodeResourcesFit` (`NodeResourcesFitArgs.scoringStrategy`).

use super::MAX_NODE_SCORE;
use crate::amounts::{ResourceName, percent};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Strategy {
    /// Prefers nodes with the most free resources.
    #[default]
    LeastAllocated,
    /// Prefers the fullest nodes (bin packing).
    MostAllocated,
    /// A piecewise linear function through (utilization in percent, score) points, sorted by utilization.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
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

/// Linear interpolation between `points` at `x`.
fn interpolate(points: &[(i64, i64)], x: i64) -> i64 {
    let after = points.iter().position(|(point_x, _)| x <= *point_x);
    let before = after.and_then(|after| after.checked_sub(1)).and_then(|before| points.get(before));
    match (before, after.and_then(|after| points.get(after))) {
        (Some((from, low)), Some((to, high))) => low + (high - low) * (x - from) / (to - from).max(1),
        (None, Some((_, first))) => *first,
        _ => points.last().map_or(0, |(_, last)| *last),
    }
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

    /// The weighted mean of the resource scores. Each item is (weight, used, allocatable).
    pub fn node_score(&self, amounts: impl Iterator<Item = (i64, i128, i128)>) -> i64 {
        let ratio = matches!(self.strategy, Strategy::RequestedToCapacityRatio(_));

        let mut sum = 0_i64;
        let mut weights = 0_i64;
        for (weight, used, allocatable) in amounts.filter(|(.., allocatable)| *allocatable > 0) {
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
            scoring.node_score([(1, used[0], 1000), (3, used[1], 1000)].into_iter())
        };
        let ratio = || Strategy::RequestedToCapacityRatio(vec![(0, 0), (50, 100), (100, 20)]);
        assert_eq!(score(Strategy::LeastAllocated, [0, 1000]), 25);
        assert_eq!(score(Strategy::MostAllocated, [0, 1000]), 75);
        assert_eq!([score(ratio(), [500, 500]), score(ratio(), [0, 1000]), score(ratio(), [250, 750])], [100, 20, 58]);
        assert_eq!(score(Strategy::LeastAllocated, [i128::MAX / 200, 2000]), 0, "usage exceeds allocatable");
    }
}

//! Constraints with `whenUnsatisfiable: ScheduleAnyway`.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/podtopologyspread/scoring.go`.

use crate::constraint::{HOSTNAME, SpreadConstraint};
use crate::index::{DomainId, PodCountQuery, Topology};
use crate::plugins::MAX_NODE_SCORE;
use crate::{Index, NodeInfo, PodInfo};
use std::slice;
use std::sync::Arc;

/// Scores nodes by how few matching pods their domains have. With `include_unlabelled`, nodes that lack a topology key
/// are scored too.
pub fn score(
    constraints: &[SpreadConstraint],
    include_unlabelled: bool,
    pod: &PodInfo,
    index: &Index,
    nodes: &[&NodeInfo],
) -> Option<Vec<i64>> {
    let all: Vec<&SpreadConstraint> = constraints.iter().filter(|constraint| !constraint.required).collect();
    let placement = pod.placement.as_deref().filter(|_| !all.is_empty())?;

    let keys: Vec<&str> = if include_unlabelled { Vec::new() } else { all.iter().map(|each| each.key()).collect() };
    let topologies: Vec<Arc<Topology>> = keys.iter().map(|key| index.topology(key)).collect();
    let has_all_keys = |node: &&NodeInfo| topologies.iter().all(|topology| topology.domain_of(node.id).is_some());
    let eligible: Vec<bool> = nodes.iter().map(has_all_keys).collect();

    let mut sums = vec![0.0; nodes.len()];
    for constraint in &all {
        let domains =
            (constraint.key() != HOSTNAME).then(|| index.domains.get(&index.nodes, constraint, &keys, placement));
        let terms = slice::from_ref(&constraint.term);
        let key = constraint.key();
        let pod_count = index.count_pods(&PodCountQuery { terms, key, for_spreading: true, nodes: domains.as_ref() });

        let topology = &pod_count.counts.topology;
        let counted = nodes.iter().zip(&eligible).filter(|(_, eligible)| **eligible);
        // Small differences count less where there are few domains.
        let weight =
            ((distinct_domains(topology, counted.map(|(node, _)| topology.domain_of(node.id))) + 2) as f64).ln();

        for (sum, node) in sums.iter_mut().zip(nodes) {
            if let Some(domain) = topology.domain_of(node.id) {
                *sum += pod_count.counts.get(domain) as f64 * weight + (constraint.max_skew - 1) as f64;
            }
        }
    }

    let sums: Vec<i64> = sums.into_iter().map(|sum| sum.round() as i64).collect();
    let counted = || sums.iter().zip(&eligible).filter(|(_, eligible)| **eligible).map(|(sum, _)| *sum);
    let min = counted().min()?;
    let max = counted().max()?;

    let normalize = |(sum, eligible): (&i64, &bool)| match (eligible, max) {
        (false, _) => 0,
        (true, ..=0) => MAX_NODE_SCORE,
        (true, max) => MAX_NODE_SCORE.saturating_mul(max.saturating_add(min).saturating_sub(*sum)) / max,
    };
    Some(sums.iter().zip(&eligible).map(normalize).collect())
}

/// The number of distinct domains; having no domain counts as one.
fn distinct_domains(topology: &Topology, domains: impl Iterator<Item = Option<DomainId>>) -> usize {
    let mut seen = vec![false; topology.count + 1];
    let new = |domain: &Option<DomainId>| {
        let slot = domain.map_or(0, |domain| domain as usize + 1);
        seen.get_mut(slot).is_some_and(|seen| !std::mem::replace(seen, true))
    };
    domains.filter(new).count()
}

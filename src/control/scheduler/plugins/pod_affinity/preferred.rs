//! Scores the `preferredDuringSchedulingIgnoredDuringExecution` terms of the incoming pod and of existing pods.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/interpodaffinity/scoring.go`.

use crate::config::AffinityWeights;
use crate::index::{DomainId, PodCountQuery, TermKind, Topology};
use crate::plugins::MAX_NODE_SCORE;
use crate::{Index, NodeInfo, PodInfo};
use rustc_hash::FxHashMap;
use std::collections::HashMap;
use std::slice;
use std::sync::Arc;

/// The sum of term weights per domain.
struct Weights {
    topology: Arc<Topology>,
    domains: FxHashMap<DomainId, i64>,
}

impl Weights {
    fn add(&mut self, domain: DomainId, weight: i64) {
        let sum = self.domains.entry(domain).or_default();
        *sum = sum.saturating_add(weight);
    }
}

/// Scores each node by the total weight of the terms that it satisfies.
pub fn score(config: AffinityWeights, pod: &PodInfo, index: &Index, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let mut weights: HashMap<&str, Weights> = HashMap::new();
    let empty = |key: &str| Weights { topology: index.topology(key), domains: FxHashMap::default() };

    for (weight, term) in &pod.terms.preferred {
        let key = term.topology_key.as_str();
        let pod_count =
            index.count_pods(&PodCountQuery { terms: slice::from_ref(term), key, for_spreading: false, nodes: None });
        let by_domain = weights.entry(key).or_insert_with(|| empty(key));
        pod_count.counts.iter().for_each(|(domain, pods)| by_domain.add(domain, weight.saturating_mul(pods)));
    }

    for existing in index.terms.selecting(pod, &index.view) {
        let weight = match existing.kind {
            TermKind::RequiredAntiAffinity => continue,
            TermKind::RequiredAffinity => config.required,
            // As upstream: ignored unless the incoming pod has inter-pod affinities.
            TermKind::Preferred(_) if config.ignore_existing_preferred && pod.terms.is_empty() => continue,
            TermKind::Preferred(weight) => weight,
        };

        let key = existing.term.topology_key.as_str();
        let by_domain = weights.entry(key).or_insert_with(|| empty(key));
        for (node, count) in &existing.nodes {
            if let Some(domain) = by_domain.topology.domain_of(*node) {
                by_domain.add(domain, weight.saturating_mul(*count));
            }
        }
    }

    let sum = |node: &&NodeInfo| -> i64 {
        let weight_of = |all: &Weights| all.domains.get(&all.topology.domain_of(node.id)?).copied();
        weights.values().filter_map(weight_of).sum()
    };
    let sums: Vec<i64> = nodes.iter().map(sum).collect();

    let min = *sums.iter().min()?;
    let max = *sums.iter().max()?;
    let range = max.saturating_sub(min);
    (range > 0)
        .then(|| sums.into_iter().map(|sum| sum.saturating_sub(min).saturating_mul(MAX_NODE_SCORE) / range).collect())
}

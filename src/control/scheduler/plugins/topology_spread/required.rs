//! Constraints with `whenUnsatisfiable: DoNotSchedule`.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/podtopologyspread/filtering.go`.

use crate::constraint::SpreadConstraint;
use crate::index::{Domains, PodCount, PodCountQuery};
use crate::plugins::Rejection;
use crate::{Index, NodeInfo, PodInfo};
use std::slice;
use std::sync::Arc;

/// One constraint and its pod count per domain.
pub struct Required {
    max_skew: i64,
    min_domains: i64,
    domains: Arc<Domains>,
    pod_count: Arc<PodCount>,
    /// 1 if the pod matches its own selector, otherwise 0.
    self_match: i64,
    /// The pod count of the emptiest domain.
    min_count: i64,
}

/// The state of each `DoNotSchedule` constraint.
pub fn all(constraints: &[SpreadConstraint], pod: &PodInfo, index: &Index) -> Vec<Required> {
    let required: Vec<&SpreadConstraint> = constraints.iter().filter(|constraint| constraint.required).collect();
    let Some(placement) = pod.placement.as_deref().filter(|_| !required.is_empty()) else {
        return Vec::new();
    };

    let keys: Vec<&str> = required.iter().map(|constraint| constraint.key()).collect();
    let build = |constraint: &&SpreadConstraint| {
        let domains = index.domains.get(&index.nodes, constraint, &keys, placement);
        let terms = slice::from_ref(&constraint.term);
        let key = constraint.key();
        let pod_count = index.count_pods(&PodCountQuery { terms, key, for_spreading: true, nodes: Some(&domains) });

        let self_match = i64::from(constraint.selects(&pod.meta));
        let SpreadConstraint { max_skew, min_domains, .. } = **constraint;
        let mut state = Required { max_skew, min_domains, domains, pod_count, self_match, min_count: 0 };
        state.update_min_count();
        state
    };

    required.iter().map(build).collect()
}

impl Required {
    fn update_min_count(&mut self) {
        let counts = &self.pod_count.counts;
        let domains = self.domains.count;
        let count = i64::try_from(domains).unwrap_or(i64::MAX);
        let some_are_empty = counts.len() < domains || count < self.min_domains;
        self.min_count = if some_are_empty { 0 } else { counts.iter().map(|(_, pods)| pods).min().unwrap_or(0) };
    }

    /// Adds (1) or removes (-1) another pod on a node.
    pub fn adjust(&mut self, pod: &PodInfo, node: &NodeInfo, delta: i64, index: &Index) {
        if self.pod_count.matches(pod, &index.view) {
            Arc::make_mut(&mut self.pod_count).add(node.id, delta);
            self.update_min_count();
        }
    }

    pub fn fits(&self, node: &NodeInfo) -> bool {
        let in_domain =
            self.pod_count.counts.topology.domain_of(node.id).map(|domain| self.pod_count.counts.get(domain));
        in_domain.is_some_and(|in_domain| in_domain + self.self_match - self.min_count <= self.max_skew)
    }

    pub fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if self.fits(node) {
            return None;
        }
        Some(match self.pod_count.counts.topology.domain_of(node.id) {
            None => {
                Rejection::unresolvable("node(s) didn't match pod topology spread constraints (missing required label)")
            }
            Some(_) => Rejection::resolvable("node(s) didn't match pod topology spread constraints"),
        })
    }
}

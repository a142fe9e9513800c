//! Filters by the `requiredDuringSchedulingIgnoredDuringExecution` terms of the incoming pod and of existing pods.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/interpodaffinity/filtering.go`.

use crate::index::{DomainCounts, PodCount, PodCountQuery, TermKind};
use crate::plugins::Rejection;
use crate::term::Term;
use crate::{Index, NodeInfo, PodInfo};
use std::collections::HashMap;
use std::slice;
use std::sync::Arc;

/// Pod counts for the pod's required terms, and for existing pods' terms that select it.
pub struct Required<'a> {
    pod: &'a PodInfo,
    index: &'a Index,
    /// For each affinity term, the pods that match all affinity terms.
    affinity: Vec<Arc<PodCount>>,
    /// For each anti-affinity term, the pods that match it.
    anti_affinity: Vec<Arc<PodCount>>,
    /// By topology key, the pods whose anti-affinity selects this pod.
    existing_anti_affinity: HashMap<&'a str, DomainCounts>,
}

impl<'a> Required<'a> {
    /// Visits only the pods that the terms select.
    pub fn new(pod: &'a PodInfo, index: &'a Index) -> Self {
        let pod_count = |terms: &'a [Term], term: &'a Term| {
            index.count_pods(&PodCountQuery { terms, key: &term.topology_key, for_spreading: false, nodes: None })
        };
        let affinity = pod.terms.affinity.iter().map(|term| pod_count(&pod.terms.affinity, term)).collect();
        let anti_affinity = pod.terms.anti_affinity.iter().map(|term| pod_count(slice::from_ref(term), term)).collect();

        let mut existing_anti_affinity: HashMap<&str, DomainCounts> = HashMap::new();
        for existing in
            index.terms.selecting(pod, &index.view).filter(|existing| existing.kind == TermKind::RequiredAntiAffinity)
        {
            let key = existing.term.topology_key.as_str();
            let counts = existing_anti_affinity.entry(key).or_insert_with(|| DomainCounts::empty(index.topology(key)));
            existing.nodes.iter().for_each(|(node, count)| counts.add(*node, *count));
        }

        Self { pod, index, affinity, anti_affinity, existing_anti_affinity }
    }

    /// Whether no term constrains the pod.
    pub fn is_empty(&self) -> bool {
        self.affinity.is_empty()
            && self.anti_affinity.is_empty()
            && self.existing_anti_affinity.values().all(DomainCounts::is_empty)
    }

    /// Whether `other` matches all of the pod's affinity terms.
    fn matches_affinity(&self, other: &PodInfo) -> bool {
        let terms = &self.pod.terms.affinity;
        !terms.is_empty() && terms.iter().all(|term| term.selects(other, &self.index.view))
    }

    /// Adds (1) or removes (-1) another pod on a node.
    pub fn adjust(&mut self, pod: &PodInfo, node: &'a NodeInfo, delta: i64) {
        let view = &self.index.view;
        for pod_count in
            self.affinity.iter_mut().chain(&mut self.anti_affinity).filter(|pod_count| pod_count.matches(pod, view))
        {
            Arc::make_mut(pod_count).add(node.id, delta);
        }

        for term in pod.terms.anti_affinity.iter().filter(|term| term.selects(self.pod, view)) {
            // The key is borrowed from the node's labels; if the node lacks it, the term has no effect.
            if let Some((key, _)) = node.labels.get_key_value(&term.topology_key) {
                let counts = self
                    .existing_anti_affinity
                    .entry(key)
                    .or_insert_with(|| DomainCounts::empty(self.index.topology(key)));
                counts.add(node.id, delta);
            }
        }
    }

    pub fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if !self.affinity.is_empty() {
            let has_keys = self.affinity.iter().all(|pod_count| pod_count.counts.topology.domain_of(node.id).is_some());
            let has_pods = self.affinity.iter().all(|pod_count| pod_count.counts.has_pods_near(node.id));
            // The first pod of a self-affine group has no matching pods yet.
            let is_first =
                || self.affinity.iter().all(|pod_count| pod_count.counts.is_empty()) && self.matches_affinity(self.pod);
            if !(has_keys && (has_pods || is_first())) {
                return Some(Rejection::unresolvable("node(s) didn't match pod affinity rules"));
            }
        }

        if self.anti_affinity.iter().any(|pod_count| pod_count.counts.has_pods_near(node.id)) {
            return Some(Rejection::resolvable("node(s) didn't match pod anti-affinity rules"));
        }

        let existing_anti_affinity = self.existing_anti_affinity.values().any(|counts| counts.has_pods_near(node.id));
        existing_anti_affinity
            .then(|| Rejection::resolvable("node(s) didn't satisfy existing pods anti-affinity rules"))
    }
}

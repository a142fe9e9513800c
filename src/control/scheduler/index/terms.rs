//! Affinity terms of existing pods, which also constrain incoming pods.

use super::nodes::NodeId;
use crate::PodInfo;
use crate::term::Term;
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_reconciler::objects::hash;
use raftsman_state::View;
use std::collections::HashMap;

/// A term's effect on the pods that it selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TermKind {
    /// Selected pods are excluded from the domain.
    RequiredAntiAffinity,
    /// Selected pods get a score bonus in the domain.
    RequiredAffinity,
    /// A score weight; negative for anti-affinity.
    Preferred(i64),
}

/// A term and the nodes whose pods have it. Pods of one workload share an entry.
#[derive(Debug)]
pub struct ExistingTerm {
    pub term: Term,
    pub kind: TermKind,
    /// The number of pods with this term on each node.
    pub nodes: HashMap<NodeId, i64>,
}

/// Terms, indexed by the labels of the pods that they may select.
#[derive(Default)]
pub struct ExistingTerms(HashMap<u64, Vec<ExistingTerm>>);

/// The bucket of a selector: a hash of the namespace and one required label, if it has one.
pub(super) fn selector_bucket(namespace: &str, selector: Option<&Selector>) -> u64 {
    let requirements = selector.map(Selector::requirements).unwrap_or_default();
    let exact = requirements.iter().find_map(|requirement| match (requirement.operator, &requirement.values[..]) {
        (Operator::In, [value]) => Some((requirement.key.as_str(), value.as_str())),
        _ => None,
    });
    match exact {
        Some((key, value)) => hash(&[namespace, key, value]),
        None => hash(&[namespace]),
    }
}

/// All buckets that may hold a selector matching this pod.
pub(super) fn pod_buckets<'a>(pod: &'a PodInfo, namespace: &'a str) -> impl Iterator<Item = u64> + 'a {
    let labels = pod.meta.labels.iter().map(move |(key, value)| hash(&[namespace, key, value]));
    labels.chain([hash(&[namespace])])
}

pub(super) fn term_bucket(term: &Term) -> u64 {
    let only = match (&term.namespaces[..], &term.namespace_selector) {
        ([only], None) => only,
        _ => "",
    };
    selector_bucket(only, term.selector.as_ref())
}

impl ExistingTerms {
    /// Adds (1) or removes (-1) a pod's terms on its node.
    pub fn update(&mut self, info: &PodInfo, node: NodeId, delta: i64) {
        let terms = &info.terms;
        let anti_affinity = terms.anti_affinity.iter().map(|term| (TermKind::RequiredAntiAffinity, term));
        let affinity = terms.affinity.iter().map(|term| (TermKind::RequiredAffinity, term));
        let preferred = terms.preferred.iter().map(|(weight, term)| (TermKind::Preferred(*weight), term));

        for (kind, term) in anti_affinity.chain(affinity).chain(preferred) {
            let bucket = term_bucket(term);
            let entries = self.0.entry(bucket).or_default();
            let position = entries
                .iter()
                .position(|existing| existing.kind == kind && existing.term == *term)
                .unwrap_or_else(|| {
                    entries.push(ExistingTerm { term: term.clone(), kind, nodes: HashMap::new() });
                    entries.len() - 1
                });

            if let Some(existing) = entries.get_mut(position) {
                let count = existing.nodes.entry(node).or_default();
                *count += delta;
                if *count == 0 {
                    existing.nodes.remove(&node);
                }
                if existing.nodes.is_empty() {
                    entries.swap_remove(position);
                }
            }

            if entries.is_empty() {
                self.0.remove(&bucket);
            }
        }
    }

    /// The terms that select a pod.
    pub fn selecting<'a>(&'a self, pod: &'a PodInfo, view: &'a View) -> impl Iterator<Item = &'a ExistingTerm> {
        let namespaces = [pod.key.namespace(), ""];
        let buckets = namespaces.into_iter().flat_map(move |namespace| pod_buckets(pod, namespace));
        let buckets_to_search = (!self.0.is_empty()).then_some(buckets).into_iter().flatten();
        buckets_to_search
            .filter_map(|bucket| self.0.get(&bucket))
            .flatten()
            .filter(move |existing| existing.term.selects(pod, view))
    }
}

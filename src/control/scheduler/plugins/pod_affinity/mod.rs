//! The `InterPodAffinity` plugin: affinity and anti-affinity terms of both the incoming pod and existing pods.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/interpodaffinity/plugin.go`.

mod preferred;
mod required;

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::config::AffinityWeights;
use crate::events::ClusterEvent;
use crate::index::{NodeAttributes, TermKind};
use crate::term::Term;
use crate::{Index, NodeInfo, PodInfo};
use required::Required;
use std::sync::Arc;

/// Rejects nodes that violate a required term, and scores nodes by the preferred terms that they satisfy.
#[derive(Default)]
pub struct PodAffinity {
    pub weights: AffinityWeights,
}

struct AffinityState<'a> {
    weights: AffinityWeights,
    pod: &'a PodInfo,
    index: &'a Index,
    required: Required<'a>,
    /// A term of this pod or of an existing one affects the score.
    has_preferences: bool,
}

impl Plugin for PodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn weight(&self) -> i64 {
        2
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        let weights = self.weights;
        let existing_prefer =
            || index.terms.selecting(pod, &index.view).any(|existing| existing.kind != TermKind::RequiredAntiAffinity);
        let has_preferences = !pod.terms.preferred.is_empty() || existing_prefer();
        let required = Required::new(pod, index);
        if !has_preferences && required.is_empty() {
            return PreFilterResult::Skip;
        }
        PreFilterResult::evaluate(AffinityState { weights, pod, index, required, has_preferences })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, index: &Index) -> bool {
        let selects = |terms: &[Term], other: &PodInfo| terms.iter().any(|term| term.selects(other, &index.view));
        let wanted = |other: &PodInfo| {
            !pod.terms.affinity.is_empty() && pod.terms.affinity.iter().all(|term| term.selects(other, &index.view))
        };
        let unwanted =
            |other: &PodInfo| selects(&pod.terms.anti_affinity, other) || selects(&other.terms.anti_affinity, pod);

        match event {
            ClusterEvent::PodPlaced(other) => wanted(other),
            ClusterEvent::PodLeft { pod: other, .. } => unwanted(other),
            ClusterEvent::PodChanged { before, after, .. } => wanted(after) || unwanted(before),
            ClusterEvent::Node { after: None, .. } => false,
            ClusterEvent::Node { before, after: Some(after) } => {
                // Other pods' anti-affinity may block this pod too. Their keys are not looked up, so any label change
                // counts.
                let terms = pod.terms.affinity.iter().chain(&pod.terms.anti_affinity);
                let value = |node: &Arc<NodeAttributes>, term: &Term| node.label(&term.topology_key).map(str::to_owned);
                let moved = |before: &Arc<NodeAttributes>| {
                    terms.clone().any(|term| value(before, term) != value(after, term)) || before.labels != after.labels
                };
                before.as_ref().is_none_or(moved)
            }
            ClusterEvent::Namespace => true,
            _ => false,
        }
    }
}

impl<'a> NodeEvaluator<'a> for AffinityState<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        self.required.filter(node)
    }

    fn adjust(&mut self, pod: &PodInfo, node: &'a NodeInfo, delta: i64) {
        self.required.adjust(pod, node, delta);
    }

    fn is_local(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        if self.has_preferences { preferred::score(self.weights, self.pod, self.index, nodes) } else { None }
    }
}

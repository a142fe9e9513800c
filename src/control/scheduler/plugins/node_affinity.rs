//! The `NodeAffinity` plugin: `spec.nodeSelector` and node affinity.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/nodeaffinity/node_affinity.go`.

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection, normalized};
use crate::events::ClusterEvent;
use crate::index::NodeAttributes;
use crate::pod_info::Placement;
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::{Affinity, NodeSelectorTerm, PreferredSchedulingTerm};
use raftsman_api::node_affinity::{matches_node, term_matches};
use std::collections::BTreeSet;

/// Rejects nodes whose labels or name do not match, and scores by the weights of matching preferred terms.
#[derive(Default)]
pub struct NodeAffinity {
    /// `addedAffinity`, applied to every pod. Only its node affinity is set.
    pub added: Option<Affinity>,
}

struct AffinityState<'a> {
    placement: &'a Placement,
    added: Option<&'a Affinity>,
    node_names: Option<BTreeSet<&'a str>>,
}

/// The node names that a term's `matchFields` allow; `None` if unrestricted.
fn names(term: &NodeSelectorTerm) -> Option<BTreeSet<&str>> {
    let fields = term.match_fields.iter().flatten();
    let by_name = fields.filter(|field| field.key == "metadata.name" && field.operator == "In");
    let sets = by_name.map(|field| field.values.iter().flatten().map(String::as_str).collect::<BTreeSet<&str>>());
    sets.reduce(|some, others| some.intersection(&others).copied().collect())
}

fn required(placement: &Placement) -> &[NodeSelectorTerm] {
    let affinity = placement.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
    required.map(|required| &required.node_selector_terms[..]).unwrap_or_default()
}

fn preferred(affinity: Option<&Affinity>) -> &[PreferredSchedulingTerm] {
    let affinity = affinity.and_then(|affinity| affinity.node_affinity.as_ref());
    affinity.and_then(|node| node.preferred_during_scheduling_ignored_during_execution.as_deref()).unwrap_or_default()
}

fn matches(placement: &Placement, node: &NodeAttributes) -> bool {
    matches_node(Some(&placement.node_selector), placement.affinity.as_ref(), &node.name, &node.labels)
}

impl Plugin for NodeAffinity {
    fn name(&self) -> &'static str {
        "NodeAffinity"
    }

    fn weight(&self) -> i64 {
        2
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        let added = self.added.as_ref();
        let applies = |placement: &&Placement| {
            !placement.node_selector.is_empty() || placement.affinity.is_some() || added.is_some()
        };
        let Some(placement) = pod.placement.as_deref().filter(applies) else {
            return PreFilterResult::Skip;
        };

        // Terms are ORed, so one that names no node allows all.
        let by_term: Option<Vec<BTreeSet<&str>>> = required(placement).iter().map(names).collect();
        let node_names = by_term.filter(|terms| !terms.is_empty()).map(|terms| terms.into_iter().flatten().collect());
        if node_names.as_ref().is_some_and(BTreeSet::is_empty) {
            return PreFilterResult::Unschedulable("pod affinity terms conflict".to_owned());
        }

        PreFilterResult::evaluate(AffinityState { placement, added, node_names })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, _index: &Index) -> bool {
        let ClusterEvent::Node { before, after: Some(after) } = event else { return false };
        let suits = |node: &NodeAttributes| {
            pod.placement.as_ref().is_some_and(|placement| matches(placement, node))
                && matches_node(None, self.added.as_ref(), &node.name, &node.labels)
        };
        suits(after) && before.as_ref().is_none_or(|before| !suits(before))
    }
}

impl<'a> NodeEvaluator<'a> for AffinityState<'a> {
    fn candidate_nodes(&self) -> Option<Vec<&'a str>> {
        self.node_names.as_ref().map(|node_names| node_names.iter().copied().collect())
    }

    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if !matches_node(None, self.added, &node.name, &node.labels) {
            return Some(Rejection::unresolvable("node(s) didn't match scheduler-enforced node affinity"));
        }
        let rejection = || Rejection::unresolvable("node(s) didn't match Pod's node affinity/selector");
        (!matches(self.placement, node)).then(rejection)
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        let own = preferred(self.placement.affinity.as_ref());
        let added = preferred(self.added);
        let terms: Vec<&PreferredSchedulingTerm> = own.iter().chain(added).collect();
        if terms.is_empty() {
            return None;
        }
        let sum = |node: &&NodeInfo| {
            let matching = terms.iter().filter(|term| term_matches(&term.preference, &node.name, &node.labels));
            matching.map(|term| i64::from(term.weight)).sum()
        };
        normalized(nodes.iter().map(sum).collect())
    }
}

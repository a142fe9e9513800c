//! The `NodeResourcesFit` plugin.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/noderesources/fit.go`.

use super::scoring::{ResourceUsage, Scoring};
use super::{NodeEvaluator, Plugin, PreFilterResult, Reason, Rejection};
use crate::amounts::{Amounts, CPU, MEMORY, PODS, ResourceName};
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use std::borrow::Cow;

/// Rejects nodes with too little of any resource; an unlisted resource counts as zero. Scores by the configured
/// strategy, by default least allocated CPU and memory.
#[derive(Default)]
pub struct NodeResources {
    pub scoring: Scoring,
    /// Extended resources to ignore. A name that ends with `/` matches its whole group.
    pub ignored: Vec<String>,
}

struct Requests<'a> {
    requests: Cow<'a, Amounts>,
    scoring: &'a Scoring,
    scored: Vec<ScoredResource<'a>>,
}

struct ScoredResource<'a> {
    name: &'a ResourceName,
    weight: i64,
    /// By the pod.
    requested: i128,
}

fn reason(name: &str) -> Reason {
    match name {
        PODS => "Too many pods".into(),
        CPU => "Insufficient cpu".into(),
        MEMORY => "Insufficient memory".into(),
        name => format!("Insufficient {name}").into(),
    }
}

impl NodeResources {
    /// The pod's requests without the ignored resources.
    fn requests<'a>(&self, pod: &'a PodInfo) -> Cow<'a, Amounts> {
        if self.ignored.is_empty() {
            return Cow::Borrowed(&pod.requests);
        }
        let matches = |name: &str, ignored: &String| {
            if ignored.ends_with('/') { name.starts_with(ignored.as_str()) } else { name == ignored }
        };
        Cow::Owned(pod.requests.without(|name| self.ignored.iter().any(|ignored| matches(name, ignored))))
    }
}

impl Plugin for NodeResources {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, _index: &'a Index) -> PreFilterResult<'a> {
        let weighted = self.scoring.resources.iter();
        let scored = weighted
            .map(|(name, weight)| ScoredResource {
                name,
                weight: *weight,
                requested: pod.non_zero_requests.get_by(name),
            })
            // Extended resources count only for pods that request them.
            .filter(|resource| resource.requested > 0 || !matches!(resource.name, ResourceName::Other(_)))
            .collect();

        PreFilterResult::evaluate(Requests { requests: self.requests(pod), scoring: &self.scoring, scored })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, index: &Index) -> bool {
        let requests = self.requests(pod);
        let has_room = |allocatable: &Amounts| requests.fits(allocatable, &Amounts::default());

        match event {
            ClusterEvent::Node { before, after: Some(after) } => {
                has_room(&after.allocatable)
                    && before.as_ref().is_none_or(|before| {
                        // Some allocatable resource has grown.
                        !after.allocatable.fits(&before.allocatable, &Amounts::default())
                    })
            }
            ClusterEvent::PodLeft { node: Some(node), .. } | ClusterEvent::PodChanged { node, .. } => {
                // The pod may now fit after preempting others.
                let preempts = index.pods.lowest_priority().is_some_and(|lowest| lowest < pod.priority);
                let fits = |node: &NodeInfo| requests.fits(&node.allocatable, &node.used);
                preempts || index.nodes.get(*node).is_some_and(fits)
            }
            _ => false,
        }
    }
}

impl<'a> NodeEvaluator<'a> for Requests<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        if self.fits(node) {
            return None;
        }
        let requests = &self.requests;
        let missing = requests.insufficient(&node.allocatable, &node.used);
        let missing_when_empty = requests.insufficient(&node.allocatable, &Amounts::default());
        let is_resolvable = missing_when_empty.iter().all(|name| *name == PODS);
        Some(Rejection { reasons: missing.into_iter().map(reason).collect(), is_resolvable })
    }

    fn fits(&self, node: &NodeInfo) -> bool {
        self.requests.fits(&node.allocatable, &node.used)
    }

    fn has_stable_score(&self) -> bool {
        false
    }

    fn scores_preference(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        let score = |node: &&NodeInfo| {
            let resources = self.scored.iter().map(|resource| ResourceUsage {
                weight: resource.weight,
                used: node.non_zero_used.get_by(resource.name) + resource.requested,
                allocatable: node.allocatable.get_by(resource.name),
            });
            self.scoring.node_score(resources)
        };
        Some(nodes.iter().map(score).collect())
    }
}

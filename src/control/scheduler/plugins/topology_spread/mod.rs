//! The `PodTopologySpread` plugin (`spec.topologySpreadConstraints`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/plugins/podtopologyspread/plugin.go`.

mod defaults;
mod preferred;
mod required;

use super::{NodeEvaluator, Plugin, PreFilterResult, Rejection};
use crate::constraint::SpreadConstraint;
use crate::events::ClusterEvent;
use crate::index::NodeAttributes;
use crate::{Index, NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use required::Required;
use std::borrow::Cow;

/// Rejects nodes that violate a `DoNotSchedule` constraint, and prefers emptier domains for the other constraints. Pods
/// without constraints get the defaults if a Service or workload selects them.
pub struct TopologySpread {
    defaults: Vec<TopologySpreadConstraint>,
    /// The defaults are upstream's, which also apply to nodes without a zone.
    is_system_default: bool,
}

impl TopologySpread {
    /// `None` selects upstream's defaults.
    pub fn new(defaults: Option<Vec<TopologySpreadConstraint>>) -> Self {
        let is_system_default = defaults.is_none();
        Self { defaults: defaults.unwrap_or_else(|| SpreadConstraint::system_defaults().into()), is_system_default }
    }

    /// The constraints of a pod, and whether they are upstream's defaults.
    fn constraints<'a>(&self, pod: &'a PodInfo, index: &Index) -> (Cow<'a, [SpreadConstraint]>, bool) {
        match constraints(pod) {
            [] => (Cow::Owned(defaults::for_pod(&self.defaults, pod, index)), self.is_system_default),
            own => (Cow::Borrowed(own), false),
        }
    }
}

struct Spread<'a> {
    pod: &'a PodInfo,
    index: &'a Index,
    constraints: Cow<'a, [SpreadConstraint]>,
    include_unlabelled: bool,
    required: Vec<Required>,
}

fn constraints(pod: &PodInfo) -> &[SpreadConstraint] {
    pod.placement.as_ref().map(|placement| &placement.spread[..]).unwrap_or_default()
}

fn has_all_keys(node: &NodeAttributes, constraints: &[&SpreadConstraint]) -> bool {
    constraints.iter().all(|constraint| node.labels.contains_key(constraint.key()))
}

impl Plugin for TopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn weight(&self) -> i64 {
        2
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a> {
        let (constraints, include_unlabelled) = self.constraints(pod, index);
        if constraints.is_empty() {
            return PreFilterResult::Skip;
        }
        let required = required::all(&constraints, pod, index);
        PreFilterResult::evaluate(Spread { pod, index, constraints, include_unlabelled, required })
    }

    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, index: &Index) -> bool {
        let is_required = |default: &TopologySpreadConstraint| default.when_unsatisfiable == "DoNotSchedule";
        if constraints(pod).is_empty() && !self.defaults.iter().any(is_required) {
            return false;
        }

        let (constraints, _) = self.constraints(pod, index);
        let required: Vec<&SpreadConstraint> = constraints.iter().filter(|constraint| constraint.required).collect();
        let counted = |other: &PodInfo| {
            other.key.namespace() == pod.key.namespace() && required.iter().any(|default| default.selects(&other.meta))
        };

        match event {
            ClusterEvent::PodPlaced(other) | ClusterEvent::PodLeft { pod: other, .. } => counted(other),
            ClusterEvent::PodChanged { before, after, .. } => counted(before) || counted(after),
            ClusterEvent::Node { before, after } => {
                let counts = |node: &Option<std::sync::Arc<NodeAttributes>>| {
                    node.as_ref().is_some_and(|node| has_all_keys(node, &required))
                };
                counts(before) || counts(after)
            }
            _ => false,
        }
    }
}

impl<'a> NodeEvaluator<'a> for Spread<'a> {
    fn filter(&self, node: &NodeInfo) -> Option<Rejection> {
        self.required.iter().find_map(|constraint| constraint.filter(node))
    }

    fn adjust(&mut self, pod: &PodInfo, node: &'a NodeInfo, delta: i64) {
        self.required.iter_mut().for_each(|constraint| constraint.adjust(pod, node, delta, self.index));
    }

    fn fits(&self, node: &NodeInfo) -> bool {
        self.required.iter().all(|constraint| constraint.fits(node))
    }

    fn is_local(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        preferred::score(&self.constraints, self.include_unlabelled, self.pod, self.index, nodes)
    }
}

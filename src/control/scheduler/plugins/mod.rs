//! Scheduler plugins, which filter and score nodes. To add one, add a file and a line in [`all`].
//!
//! A plugin's PreFilter runs once per pod with the whole cluster in view, and returns an evaluator for individual
//! nodes.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-scheduler/framework/interface.go`.

mod balanced_allocation;
mod dynamic_resources;
mod image_locality;
mod node_affinity;
mod node_ports;
mod node_resources;
mod node_unschedulable;
mod pod_affinity;
mod scoring;
pub(crate) mod taint_toleration;
mod topology_spread;
mod volume_binding;
mod volume_limits;
mod volume_restrictions;
mod volume_zone;

pub use scoring::{Scoring, ShapePoint, Strategy};

use crate::config::PluginArgs;
use crate::events::ClusterEvent;
use crate::{Index, NodeInfo, PodInfo};
use balanced_allocation::BalancedAllocation;
use k8s_openapi::api::core::v1::Affinity;
use node_resources::NodeResources;
use std::borrow::Cow;

pub const MAX_NODE_SCORE: i64 = 100;

/// Why a node rejects a pod, in upstream's wording. Nodes are counted per reason.
pub type Reason = Cow<'static, str>;

pub trait Plugin: Send + Sync + 'static {
    fn name(&self) -> &'static str;

    /// The default score weight.
    fn weight(&self) -> i64 {
        1
    }

    /// Precomputes the plugin's state for one pod.
    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, index: &'a Index) -> PreFilterResult<'a>;

    /// Queueing hint: whether an event may help a pod that this plugin rejected. The result is reused for the pod's
    /// siblings, so it must not depend on the pod's name or UID.
    fn should_requeue(&self, pod: &PodInfo, event: &ClusterEvent, index: &Index) -> bool;
}

pub enum PreFilterResult<'a> {
    /// The plugin does not apply to this pod.
    Skip,
    /// No node can run the pod.
    Unschedulable(String),
    /// Filter and score nodes with this evaluator.
    Evaluate(Box<dyn NodeEvaluator<'a> + 'a>),
}

impl<'a> PreFilterResult<'a> {
    fn evaluate(evaluator: impl NodeEvaluator<'a> + 'a) -> Self {
        Self::Evaluate(Box::new(evaluator))
    }
}

/// A plugin's Filter and Score for one pod.
pub trait NodeEvaluator<'a> {
    /// The names of the only nodes that can run the pod, if known in advance.
    fn candidate_nodes(&self) -> Option<Vec<&'a str>> {
        None
    }

    /// Why the node cannot run the pod. `node` may be a modified copy, for what-if evaluation.
    fn filter(&self, _node: &NodeInfo) -> Option<Rejection> {
        None
    }

    /// Like `filter`, without building the reasons, which are rarely needed.
    fn fits(&self, node: &NodeInfo) -> bool {
        self.filter(node).is_none()
    }

    /// Adds (1) or removes (-1) another pod on a node, relative to the index (upstream's `AddPod` and `RemovePod`).
    fn adjust(&mut self, _pod: &PodInfo, _node: &'a NodeInfo, _delta: i64) {}

    /// Whether placing an equivalent pod on a node leaves the results for other nodes unchanged.
    fn is_local(&self) -> bool {
        true
    }

    /// Whether placing an equivalent pod on a node leaves that node's score unchanged.
    fn has_stable_score(&self) -> bool {
        true
    }

    /// Whether the score expresses a preference of the pod or the node, as opposed to an estimate of load or cost.
    fn scores_preference(&self) -> bool {
        true
    }

    /// Scores each node from 0 to [`MAX_NODE_SCORE`], in order; `None` if all are equal.
    fn score(&self, _nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        None
    }
}

/// Why a node cannot run a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    pub reasons: Vec<Reason>,
    /// Whether preemption might make the pod fit.
    pub is_resolvable: bool,
}

impl Rejection {
    /// Upstream's `UnschedulableAndUnresolvable`.
    pub fn unresolvable(reason: impl Into<Reason>) -> Self {
        Self { reasons: vec![reason.into()], is_resolvable: false }
    }

    /// Upstream's `Unschedulable`: evicting other pods may help.
    pub fn resolvable(reason: impl Into<Reason>) -> Self {
        Self { reasons: vec![reason.into()], is_resolvable: true }
    }
}

/// A set of plugins, by their index in [`all`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct PluginMask(u32);

impl PluginMask {
    pub const ALL: Self = Self(u32::MAX);

    pub fn with(self, plugin: usize) -> Self {
        Self(self.0 | 1_u32.checked_shl(u32::try_from(plugin).unwrap_or(u32::MAX)).unwrap_or(0))
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn contains(self, plugin: usize) -> bool {
        self.0 & Self::default().with(plugin).0 != 0
    }
}

/// All plugins, configured with `args`. The first one to reject a node supplies the reason.
pub fn all(args: &PluginArgs) -> Vec<Box<dyn Plugin>> {
    let resources = NodeResources { scoring: args.scoring.clone(), ignored: args.ignored.clone() };
    let added = args.added_affinity.clone().map(|node| Affinity { node_affinity: Some(node), ..Affinity::default() });
    let balanced = match &args.balanced[..] {
        [] => BalancedAllocation::default(),
        resources => BalancedAllocation { resources: resources.to_vec() },
    };

    vec![
        Box::new(node_unschedulable::NodeUnschedulable),
        Box::new(taint_toleration::TaintToleration),
        Box::new(node_affinity::NodeAffinity { added }),
        Box::new(node_ports::NodePorts),
        Box::new(resources),
        Box::new(volume_restrictions::VolumeRestrictions),
        Box::new(volume_limits::VolumeLimits),
        Box::new(volume_binding::VolumeBinding),
        Box::new(volume_zone::VolumeZone),
        Box::new(topology_spread::TopologySpread::new(args.spread.clone())),
        Box::new(pod_affinity::PodAffinity { weights: args.affinity }),
        Box::new(dynamic_resources::DynamicResources),
        Box::new(balanced),
        Box::new(image_locality::ImageLocality),
    ]
}

/// Scales counts to 0 … [`MAX_NODE_SCORE`]; the highest count scores best.
fn normalized(counts: Vec<i64>) -> Option<Vec<i64>> {
    let max = counts.iter().copied().max().filter(|max| *max > 0)?;
    Some(counts.into_iter().map(|count| count.max(0).saturating_mul(MAX_NODE_SCORE) / max).collect())
}

/// Scales counts to 0 … [`MAX_NODE_SCORE`]; the lowest count scores best.
fn normalized_reverse(counts: Vec<i64>) -> Option<Vec<i64>> {
    Some(normalized(counts)?.into_iter().map(|score| MAX_NODE_SCORE - score).collect())
}

#[cfg(test)]
mod tests;

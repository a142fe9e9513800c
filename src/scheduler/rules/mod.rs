//! The rules: which nodes can run a pod, and which of them should. To add one is to add a file and a line in [`all`].
//!
//! A rule is asked once for each pod, and sees the whole cluster then; what it makes of that judges the nodes one by one.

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

pub use scoring::{Scoring, Strategy};

use crate::config::Arguments;
use crate::news::News;
use crate::{Demand, Index, NodeInfo};
use balanced_allocation::BalancedAllocation;
use k8s_openapi::api::core::v1::Affinity;
use node_resources::NodeResources;
use std::borrow::Cow;

/// The best a node can do.
pub const BEST: i64 = 100;

/// Why a node cannot run a pod, in upstream's words: they are counted by it.
pub type Reason = Cow<'static, str>;

/// One rule.
pub trait Rule: Send + Sync + 'static {
    /// Its name.
    fn name(&self) -> &'static str;

    /// How much its points count beside those of others.
    fn weight(&self) -> i64 {
        1
    }

    /// What it has to say about a pod, given the cluster as it is.
    fn prepare<'a>(&'a self, pod: &'a Demand, index: &'a Index) -> Prepared<'a>;

    /// Whether an event may help a pod that it refused.
    fn helps(&self, pod: &Demand, news: &News, index: &Index) -> bool;
}

/// What a rule makes of a pod and the cluster.
pub enum Prepared<'a> {
    /// It has nothing to say.
    Silent,
    /// No node can run the pod, whatever the node is.
    Nowhere(String),
    /// It judges nodes.
    Judge(Box<dyn Judge<'a> + 'a>),
}

impl<'a> Prepared<'a> {
    fn judge(judge: impl Judge<'a> + 'a) -> Self {
        Self::Judge(Box::new(judge))
    }
}

/// A rule's view of one pod.
pub trait Judge<'a> {
    /// The only nodes that can run the pod, by name, if it is known without looking at any.
    fn only(&self) -> Option<Vec<&'a str>> {
        None
    }

    /// Why the node cannot run the pod. It may be a changed copy, to learn what would be if other pods were there.
    fn refuse(&self, _node: &NodeInfo) -> Option<Refusal> {
        None
    }

    /// Whether the node can run the pod: the same without the reasons, which few want to know.
    fn fits(&self, node: &NodeInfo) -> bool {
        self.refuse(node).is_none()
    }

    /// Another pod is counted on a node once more, or once less, than the index has it.
    fn count(&mut self, _pod: &Demand, _node: &'a NodeInfo, _by: i64) {}

    /// A pod like this one that goes to a node changes nothing about others.
    fn is_local(&self) -> bool {
        true
    }

    /// A pod like this one that goes to a node changes none of the node's points.
    fn lasts(&self) -> bool {
        true
    }

    /// How good each node is for the pod, 0 to [`BEST`], in their order; `None` if all are alike.
    fn score(&self, _nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        None
    }
}

/// A node cannot run a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Why.
    pub reasons: Vec<Reason>,
    /// It may if other pods leave.
    pub passes: bool,
}

impl Refusal {
    /// Whatever happens to other pods.
    pub fn lasting(reason: impl Into<Reason>) -> Self {
        Self { reasons: vec![reason.into()], passes: false }
    }

    /// As long as other pods are there.
    pub fn passing(reason: impl Into<Reason>) -> Self {
        Self { reasons: vec![reason.into()], passes: true }
    }
}

/// Some of the rules, by their place in [`all`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RuleSet(u32);

impl RuleSet {
    /// Every rule there is.
    pub const ALL: Self = Self(u32::MAX);

    /// The same with one more.
    pub fn with(self, rule: usize) -> Self {
        Self(self.0 | 1_u32.checked_shl(u32::try_from(rule).unwrap_or(u32::MAX)).unwrap_or(0))
    }

    /// The rules of both.
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether a rule is among them.
    pub fn has(self, rule: usize) -> bool {
        self.0 & Self::default().with(rule).0 != 0
    }
}

/// All rules, as a profile tells them; a node is judged by the first that refuses it.
pub fn all(told: &Arguments) -> Vec<Box<dyn Rule>> {
    let resources = NodeResources { scoring: told.scoring.clone(), ignored: told.ignored.clone() };
    let added = told.added_affinity.clone().map(|node| Affinity { node_affinity: Some(node), ..Affinity::default() });
    let balanced = match &told.balanced[..] {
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
        Box::new(topology_spread::TopologySpread::with(told.spread.clone())),
        Box::new(pod_affinity::PodAffinity { weights: told.affinity }),
        Box::new(dynamic_resources::DynamicResources),
        Box::new(balanced),
        Box::new(image_locality::ImageLocality),
    ]
}

/// Stretches counts to 0 … [`BEST`]: the highest is the best.
fn normalized(counts: Vec<i64>) -> Option<Vec<i64>> {
    let most = counts.iter().copied().max().filter(|most| *most > 0)?;
    Some(counts.into_iter().map(|count| count.max(0).saturating_mul(BEST) / most).collect())
}

/// Stretches counts to 0 … [`BEST`]: the lowest is the best.
fn reversed(counts: Vec<i64>) -> Option<Vec<i64>> {
    Some(normalized(counts)?.into_iter().map(|score| BEST - score).collect())
}

#[cfg(test)]
mod tests;

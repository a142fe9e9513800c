//! The state of one scheduling cycle: runs every plugin's filter and score for one pod.
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/runtime/framework.go`.

use crate::batch::NodeScore;
use crate::config::PluginSettings;
use crate::plugins::{NodeEvaluator, PluginMask, PreFilterResult, Rejection};
use crate::scheduler::ProfilePlugin;
use crate::{Index, NodeInfo, PodInfo};
use std::cmp::Reverse;

struct ActivePlugin<'a> {
    plugin: usize,
    settings: PluginSettings,
    evaluator: Box<dyn NodeEvaluator<'a> + 'a>,
}

/// The only nodes that a plugin allows for a pod.
pub struct Restriction<'a> {
    pub plugin: usize,
    pub nodes: Vec<&'a NodeInfo>,
}

pub struct CycleState<'a> {
    pub pod: &'a PodInfo,
    pub index: &'a Index,
    plugins: Vec<ActivePlugin<'a>>,
}

impl<'a> CycleState<'a> {
    /// Runs each plugin's PreFilter.
    ///
    /// # Errors
    /// The plugin that found the pod unschedulable on every node, and its reason.
    pub fn new(profile: &'a [ProfilePlugin], pod: &'a PodInfo, index: &'a Index) -> Result<Self, (PluginMask, String)> {
        let mut plugins = Vec::new();
        for (plugin, ProfilePlugin { plugin: implementation, settings }) in profile.iter().enumerate() {
            if !settings.filters && settings.weight == 0 {
                continue;
            }

            match implementation.pre_filter(pod, index) {
                PreFilterResult::Unschedulable(reason) if settings.filters => {
                    return Err((PluginMask::default().with(plugin), reason));
                }
                PreFilterResult::Skip | PreFilterResult::Unschedulable(_) => {}
                PreFilterResult::Evaluate(evaluator) => {
                    plugins.push(ActivePlugin { plugin, settings: *settings, evaluator })
                }
            }
        }

        Ok(Self { pod, index, plugins })
    }

    /// The restriction of the first plugin that names specific nodes.
    pub fn restriction(&self) -> Option<Restriction<'a>> {
        self.plugins.iter().filter(|active| active.settings.filters).find_map(|active| {
            let names = active.evaluator.candidate_nodes()?;
            let nodes = names.into_iter().filter_map(|name| self.index.nodes.find(name)).collect();
            Some(Restriction { plugin: active.plugin, nodes })
        })
    }

    pub fn fits(&mut self, node: &'a NodeInfo) -> bool {
        if !self.index.nominees(&node.name).is_empty() {
            return self.filter(node, node).is_none();
        }
        self.plugins.iter().filter(|active| active.settings.filters).all(|active| active.evaluator.fits(node))
    }

    /// The plugin that rejects a node, and its reasons. `node` is `original` or a copy of it with different pods.
    pub fn filter(&mut self, node: &NodeInfo, original: &'a NodeInfo) -> Option<(usize, Rejection)> {
        // Filter both with and without the nominated pods: their capacity is reserved, but they may never arrive.
        let pod = self.pod;
        let index = self.index;
        let outranks = |other: &&std::sync::Arc<PodInfo>| other.priority >= pod.priority && other.key != pod.key;

        let nominees = index.nominees(&original.name);
        if nominees.iter().any(|other| outranks(&other)) {
            let mut full = node.clone();
            for other in nominees.iter().filter(outranks) {
                full.add_pod(other);
                self.adjust(other, original, 1);
            }

            let rejection = self.run_filters(&full);
            nominees.iter().filter(outranks).for_each(|other| self.adjust(other, original, -1));
            if rejection.is_some() {
                return rejection;
            }
        }

        self.run_filters(node)
    }

    fn run_filters(&self, node: &NodeInfo) -> Option<(usize, Rejection)> {
        let mut filters = self.plugins.iter().filter(|active| active.settings.filters);
        filters.find_map(|active| Some((active.plugin, active.evaluator.filter(node)?)))
    }

    /// Adds (1) or removes (-1) another pod on a node, for what-if evaluation.
    pub fn adjust(&mut self, pod: &PodInfo, original: &'a NodeInfo, delta: i64) {
        self.plugins.iter_mut().for_each(|active| active.evaluator.adjust(pod, original, delta));
    }

    /// Scores feasible nodes, including `extender_score`. Ties go to the first node; each pod's search starts at a
    /// different one.
    pub fn rank(&self, nodes: &[&'a NodeInfo], extender_score: impl Fn(&NodeInfo) -> i64) -> Vec<NodeScore> {
        let initial_score = |(order, node): (usize, &&NodeInfo)| {
            let score = extender_score(node);
            NodeScore { total: score, order: Reverse(order), stable: score, node: node.id }
        };
        let mut all: Vec<NodeScore> = nodes.iter().enumerate().map(initial_score).collect();
        if nodes.len() < 2 {
            return all;
        }

        for ActivePlugin { settings, evaluator, .. } in self.plugins.iter().filter(|active| active.settings.weight > 0)
        {
            let is_stable = evaluator.has_stable_score();
            for (total, score) in all.iter_mut().zip(evaluator.score(nodes).unwrap_or_default()) {
                let score = score.saturating_mul(settings.weight);
                total.total = total.total.saturating_add(score);
                total.stable = total.stable.saturating_add(if is_stable { score } else { 0 });
            }
        }

        all
    }

    /// The nodes' scores by each plugin that [scores a preference](NodeEvaluator::scores_preference).
    pub fn preference_scores(&self, nodes: &[&'a NodeInfo]) -> Vec<Vec<i64>> {
        self.plugins
            .iter()
            .filter(|active| active.settings.weight > 0 && active.evaluator.scores_preference())
            .filter_map(|active| active.evaluator.score(nodes))
            .collect()
    }

    /// The part of a node's score that changes with every pod placed on it.
    pub fn variable(&self, node: &'a NodeInfo) -> i64 {
        let variable =
            self.plugins.iter().filter(|active| active.settings.weight > 0 && !active.evaluator.has_stable_score());
        let score = |active: &ActivePlugin<'a>| {
            let score = active.evaluator.score(&[node]).and_then(|score| score.first().copied()).unwrap_or(0);
            score.saturating_mul(active.settings.weight)
        };
        variable.map(score).fold(0, i64::saturating_add)
    }

    /// Whether placing the pod on a node leaves the results for all other nodes unchanged.
    pub fn is_local(&self) -> bool {
        self.plugins.iter().all(|active| active.evaluator.is_local())
    }

    #[cfg(test)]
    pub(crate) fn scores(&self, nodes: &[&'a NodeInfo]) -> Vec<Vec<i64>> {
        self.plugins.iter().filter_map(|active| active.evaluator.score(nodes)).collect()
    }
}

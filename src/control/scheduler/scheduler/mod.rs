//! One scheduling cycle: filter, score and, if no node fits, preemption.
//!
//! Mirrors Kubernetes' `pkg/scheduler/schedule_one.go`.

use crate::batch::NodeScore;
use crate::config::{CandidateLimits, PluginSettings, Profile};
use crate::connected;
use crate::cycle_state::{CycleState, Restriction};
use crate::events::{ClusterEvent, ClusterEvents};
use crate::extender::{ExtenderCall, ExtenderInput, ExtenderResponse};
use crate::plugins::{self, Plugin, PluginMask, Rejection};
use crate::preemption::{self, Preemption};
use crate::reasons::Reasons;
use crate::{Index, NodeInfo, PodInfo};
use raftsman_reconciler::objects;
use raftsman_util::splitmix::GAMMA;
use std::borrow::Cow;
use std::sync::Arc;

/// Minimum number of feasible nodes to find before scoring.
const MIN_FEASIBLE_NODES: usize = 100;

/// The outcome of a scheduling cycle.
#[derive(Debug, Clone)]
pub enum Decision {
    Bind(Arc<str>),
    /// Extenders must be called first.
    CallExtenders(ExtenderCall),
    Unschedulable {
        /// For users: the number of nodes per rejection reason.
        message: String,
        /// The plugins that rejected the pod.
        plugins: PluginMask,
        preemption: Preemption,
    },
}

/// Why no node passed the filters.
struct Diagnosis<'a> {
    /// The number of nodes per rejection reason.
    message: String,
    /// The plugins that rejected the pod.
    plugins: PluginMask,
    /// The nodes on which preemption might help.
    resolvable: Vec<&'a NodeInfo>,
}

/// A plugin and its settings in a profile.
pub struct ProfilePlugin {
    pub plugin: Box<dyn Plugin>,
    pub settings: PluginSettings,
}

/// The scheduler of one profile.
pub struct Scheduler {
    plugins: Vec<ProfilePlugin>,
    percentage: Option<usize>,
    preempts: bool,
    candidates: CandidateLimits,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self::from_profile(&Profile::default())
    }
}

/// How many feasible nodes to look for. By default 50%, decreasing with cluster size, as upstream.
fn num_feasible_nodes_to_find(total: usize, percentage: Option<usize>) -> usize {
    let percent = percentage.unwrap_or_else(|| 50_usize.saturating_sub(total / 125).max(5));
    (total.saturating_mul(percent) / 100).max(MIN_FEASIBLE_NODES)
}

/// The node at which the search starts. It varies by pod so that all nodes are used.
fn start_index(pod: &PodInfo, total: usize) -> usize {
    let hash = objects::hash(&[&pod.meta.uid]);
    // UIDs may differ only slightly, so mix all bits.
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(GAMMA) >> 32;
    usize::try_from(mixed % total.max(1) as u64).unwrap_or(0)
}

/// The extenders' rejection of a node that passed the plugins' filters.
fn extender_rejection(response: Option<&ExtenderResponse>, node: &NodeInfo) -> Option<Rejection> {
    let Some(ExtenderResponse::Nodes(response)) = response else { return None };
    let (reason, is_resolvable) = response.rejected.get(&node.name)?;
    Some(if *is_resolvable { Rejection::resolvable(reason.clone()) } else { Rejection::unresolvable(reason.clone()) })
}

impl Scheduler {
    pub fn from_profile(profile: &Profile) -> Self {
        let entry = |(position, plugin): (usize, Box<dyn Plugin>)| {
            let default = PluginSettings { filters: true, weight: plugin.weight() };
            ProfilePlugin { settings: profile.plugin_settings.get(position).copied().unwrap_or(default), plugin }
        };

        let percentage = profile.percentage;
        let preempts = profile.preempts;
        let candidates = profile.arguments.candidates;
        Self {
            plugins: plugins::all(&profile.arguments).into_iter().enumerate().map(entry).collect(),
            percentage,
            preempts,
            candidates,
        }
    }

    /// The default scheduler with an additional plugin.
    #[cfg(test)]
    pub(crate) fn with_plugin(plugin: Box<dyn Plugin>) -> Self {
        let mut all = Self::default();
        all.plugins.push(ProfilePlugin { settings: PluginSettings { filters: true, weight: 1 }, plugin });
        all
    }

    pub(crate) fn plugins(&self) -> &[ProfilePlugin] {
        &self.plugins
    }

    /// Whether any event may help a pod that the given plugins rejected.
    pub fn matches(&self, events: &ClusterEvents, rejected_by: PluginMask, pod: &PodInfo, index: &Index) -> bool {
        let plugins = || self.plugins.iter().enumerate().filter(|(plugin, _)| rejected_by.contains(*plugin));
        let matches = |events: &ClusterEvent| {
            matches!(events, ClusterEvent::Wildcard)
                || plugins().any(|(_, entry)| entry.plugin.should_requeue(pod, events, index))
        };
        events.iter().any(matches)
    }

    /// The mask of the named plugin, or of all plugins if it is unknown.
    pub fn plugin_mask(&self, name: &str) -> PluginMask {
        let known = self.plugins.iter().position(|entry| entry.plugin.name() == name);
        known.map_or(PluginMask::ALL, |plugin| PluginMask::default().with(plugin))
    }

    /// Whether the named plugin's filter is enabled in this profile.
    pub fn has_filter(&self, name: &str) -> bool {
        self.plugins.iter().any(|entry| entry.plugin.name() == name && entry.settings.filters)
    }

    /// Chooses a node. Deterministic for a given pod and index.
    pub fn schedule(&self, index: &Index, pod: &PodInfo, extenders: ExtenderInput<'_>) -> Decision {
        self.search(index, pod, extenders).0
    }

    /// Like [`Self::schedule`], but also returns the feasible nodes' scores if equivalent pods can reuse them.
    pub(crate) fn search(
        &self,
        index: &Index,
        pod: &PodInfo,
        extenders: ExtenderInput<'_>,
    ) -> (Decision, Vec<NodeScore>) {
        let unschedulable =
            |message, plugins, preemption| (Decision::Unschedulable { message, plugins, preemption }, Vec::new());

        let total = index.nodes.len();
        if total == 0 {
            let message = "no nodes available to schedule pods".to_owned();
            return unschedulable(message, PluginMask::ALL, Preemption::NotEligible(String::new()));
        }

        let mut state = match CycleState::new(&self.plugins, pod, index) {
            Ok(state) => state,
            Err((plugins, reason)) => {
                let mut reasons = Reasons::default();
                reasons.add(preemption::NOT_HELPFUL, total);
                let detail = reasons.message(total);
                let message = format!("0/{total} nodes are available: {reason}. preemption: {detail}");
                return unschedulable(message, plugins, Preemption::NotHelpful(detail));
            }
        };

        // Try the nominated node first.
        if let Some(node) = index.nomination(&pod.key).and_then(|name| index.nodes.find(name))
            && state.filter(node, node).is_none()
            && extender_rejection(extenders.response, node).is_none()
        {
            return self.select_node(&state, &[node], extenders);
        }

        let replicated = pod.placement.as_ref().map_or(&[][..], |placement| &placement.volumes.replicated);
        for names in crate::replicated::preferred_nodes(replicated) {
            let nodes = names.into_iter().filter_map(|name| index.nodes.find(name));
            let feasible: Vec<&NodeInfo> = nodes
                .filter(|node| state.fits(node) && extender_rejection(extenders.response, node).is_none())
                .collect();
            if !feasible.is_empty() {
                return (self.select_node(&state, &feasible, extenders).0, Vec::new());
            }
        }

        let restriction = state.restriction();
        let start = start_index(pod, total);
        let nodes = || {
            let named = restriction.iter().flat_map(|restriction| restriction.nodes.iter().copied());
            named.chain(restriction.is_none().then(|| index.nodes.iter_from(start)).into_iter().flatten())
        };

        let feasible =
            nodes().filter(|node| state.fits(node) && extender_rejection(extenders.response, node).is_none());
        let feasible: Vec<&NodeInfo> = feasible.take(num_feasible_nodes_to_find(total, self.percentage)).collect();
        if !feasible.is_empty() {
            return self.select_node(&state, &feasible, extenders);
        }

        let diagnosis = self.diagnose(&mut state, nodes(), restriction.as_ref(), extenders);
        (self.post_filter(&mut state, diagnosis, extenders), Vec::new())
    }

    /// Filters the nodes again, this time collecting why each rejects the pod.
    fn diagnose<'a>(
        &self,
        state: &mut CycleState<'a>,
        nodes: impl Iterator<Item = &'a NodeInfo>,
        restriction: Option<&Restriction<'a>>,
        extenders: ExtenderInput<'_>,
    ) -> Diagnosis<'a> {
        let total = state.index.nodes.len();
        let mut reasons = Reasons::default();
        let mut plugins = PluginMask::default();
        let mut resolvable = Vec::new();

        for node in nodes {
            let rejected =
                state.filter(node, node).map(|(plugin, rejection)| (PluginMask::default().with(plugin), rejection));
            // Any event may change an extender's decision.
            let rejected = rejected.or_else(|| Some((PluginMask::ALL, extender_rejection(extenders.response, node)?)));
            if let Some((mask, rejection)) = rejected {
                plugins = plugins.union(mask);
                if rejection.is_resolvable {
                    resolvable.push(node);
                }
                reasons.add_rejection(rejection);
            }
        }

        if let Some(Restriction { plugin, nodes }) = restriction {
            plugins = plugins.with(*plugin);
            let name = self.plugins.get(*plugin).map_or("", |entry| entry.plugin.name());
            reasons.add(format!("node(s) didn't satisfy plugin(s) [{name}]"), total.saturating_sub(nodes.len()));
        }

        Diagnosis { message: reasons.message(total), plugins, resolvable }
    }

    /// Decides on a pod that fits nowhere: tries preemption, if the profile enables it.
    fn post_filter<'a>(
        &self,
        state: &mut CycleState<'a>,
        diagnosis: Diagnosis<'a>,
        extenders: ExtenderInput<'_>,
    ) -> Decision {
        let Diagnosis { mut message, plugins, resolvable } = diagnosis;
        if !self.preempts {
            return Decision::Unschedulable { message, plugins, preemption: Preemption::NotHelpful(String::new()) };
        }

        let min_candidates = self.candidates.for_cluster(state.index.nodes.len());
        let preemption = match preemption::find_candidate(state, &resolvable, min_candidates, extenders) {
            Ok(preemption) => preemption,
            Err(candidates) => return Decision::CallExtenders(ExtenderCall::Victims(candidates)),
        };

        if let Preemption::NotHelpful(reason) | Preemption::NotEligible(reason) = &preemption {
            message = format!("{message} preemption: {reason}");
        }

        Decision::Unschedulable { message, plugins, preemption }
    }

    /// Picks the best feasible node, or requests an extender call if one is still needed.
    fn select_node<'a>(
        &self,
        state: &CycleState<'a>,
        feasible: &[&'a NodeInfo],
        extenders: ExtenderInput<'_>,
    ) -> (Decision, Vec<NodeScore>) {
        let response = match extenders.response {
            Some(ExtenderResponse::Nodes(response)) if extenders.checks_nodes => Some(response),
            _ => None,
        };
        let nodes: Cow<'_, [&NodeInfo]> = match response {
            Some(response) => feasible.iter().copied().filter(|node| response.covers(&node.name)).collect(),
            None if extenders.checks_nodes => Cow::default(),
            None => Cow::Borrowed(feasible),
        };
        let extender_score =
            |node: &NodeInfo| response.and_then(|response| response.scores.get(&node.name)).copied().unwrap_or(0);

        let scores = state.rank(&nodes, extender_score);
        let Some(best) = (0..scores.len()).max_by_key(|position| scores[*position]) else {
            let names = feasible.iter().map(|node| node.name.clone()).collect();
            return (Decision::CallExtenders(ExtenderCall::Nodes(names)), Vec::new());
        };

        if let Some(substitute) = connected::substitute(state, &nodes, &scores, best, extender_score) {
            // A batch would assume that the pod went to the best node.
            return (Decision::Bind(substitute.name.clone()), Vec::new());
        }

        (Decision::Bind(nodes[best].name.clone()), if state.is_local() { scores } else { Vec::new() })
    }
}

#[cfg(test)]
mod tests;

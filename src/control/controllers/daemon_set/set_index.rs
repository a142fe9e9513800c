//! Follows a DaemonSet's pods and nodes between plans, so that a plan visits only the nodes that may need it.
//!
//! A node is *settled* if it is eligible and its only pod is available. It stays so until it or one of its pods changes,
//! and a plan needs only the number of such nodes. All others are visited by every plan, so nothing that depends on
//! time, such as `minReadySeconds` or a backoff, needs a timer here. A new index starts with every node unsettled.
//!
//! This is not a `TableIndex`, whose entries depend on one object: a node's state joins the Node, its pods and the set.

use super::fit::NodeMatcher;
use super::node_pods::{self, NodeState, NodeStates};
use super::{SyncContext, update};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use raftsman_api::workloads::REVISION_HASH;
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::index::LabelIndex;
use raftsman_reconciler::objects::{NODES, PODS};
use raftsman_reconciler::{ownership, selector};
use raftsman_state::{Key, Object};
use std::collections::{BTreeMap, BTreeSet, HashMap};

#[derive(Default)]
pub(super) struct SetIndex {
    /// The set for which the index was built. It is rebuilt when any of these three changes.
    uid: String,
    spec: DaemonSetSpec,
    template_generation: Option<String>,

    /// The index includes all changes up to this revision.
    revision: u64,
    /// The template hash and the time of the last visit.
    hash: String,
    time: Timestamp,

    /// The names of the set's pods, by node.
    pods: HashMap<String, Vec<String>>,
    /// The number of the set's pods, by template hash.
    hashes: HashMap<String, usize>,
    /// Pods that the set controls but does not select.
    unselected: BTreeSet<Key>,

    /// Settled nodes whose pod has the current template.
    updated: BTreeSet<String>,
    /// Settled nodes whose pod has an older template.
    outdated: BTreeSet<String>,
    /// A node that is in none of the three sets has no pod and needs none.
    unsettled: BTreeSet<String>,
}

impl SetIndex {
    pub fn build(ctx: &SyncContext<'_>, selector: &Selector, nodes: &LabelIndex) -> Self {
        let selected = nodes.select(ctx.view, "", &NodeMatcher::new(ctx.set).node_selector());
        let mut index = Self {
            uid: ctx.subject.uid().to_owned(),
            spec: ctx.spec.clone(),
            template_generation: ctx.template_generation().map(str::to_owned),
            revision: ctx.view.revision(),
            unsettled: selected.into_iter().map(|node| node.key.name().to_owned()).collect(),
            ..Self::default()
        };

        for pod in ownership::controlled(ctx.view, &ctx.subject.object, &PODS) {
            index.insert_pod(pod, selector);
        }

        index
    }

    /// Applies the changes since the last plan. `None` if the index must be rebuilt.
    pub fn catch_up(mut self, ctx: &SyncContext<'_>, selector: &Selector) -> Option<Self> {
        let view = ctx.view;
        let is_same_set = self.uid == ctx.subject.uid()
            && self.spec == *ctx.spec
            && self.template_generation.as_deref() == ctx.template_generation();
        // A restore may bring back objects of any revision.
        let is_same_history = (view.epoch_start_revision()..=view.revision()).contains(&self.revision);
        if !is_same_set || !is_same_history {
            return None;
        }

        for change in view.changes_after(&NODES, self.revision).ok()? {
            self.unsettle(change.key().name());
        }

        for change in view.changes_after(&PODS, self.revision).ok()? {
            if let Some(previous) = &change.previous
                && is_controlled(ctx, previous)
            {
                self.remove_pod(previous);
            }
            if !change.deleted && is_controlled(ctx, &change.object) {
                self.insert_pod(&change.object, selector);
            }
        }

        self.revision = view.revision();
        Some(self)
    }

    pub fn has_pods_to_release(&self) -> bool {
        !self.unselected.is_empty()
    }

    pub fn has_pods_with_hash(&self, hash: &str) -> bool {
        self.hashes.contains_key(hash)
    }

    /// The nodes that a plan may act on, and the numbers of the others.
    pub fn visit<'a>(&mut self, ctx: &SyncContext<'a>) -> NodeStates<'a> {
        // If the clock was set back, an available pod may be within `minReadySeconds` again.
        if self.hash != ctx.hash || ctx.now.time < self.time {
            self.unsettled.append(&mut self.updated);
            self.unsettled.append(&mut self.outdated);
            self.hash.clone_from(&ctx.hash);
        }
        self.time = ctx.now.time;

        let matcher = NodeMatcher::new(ctx.set);
        let mut visited = BTreeMap::new();
        for node in std::mem::take(&mut self.unsettled) {
            let state = self.state_of(ctx, &matcher, &node);
            if let Some(pod) = settled_pod(ctx, &state) {
                let settled = if node_pods::is_updated(ctx, pod) { &mut self.updated } else { &mut self.outdated };
                settled.insert(node);
            } else if state.fit.should_run || !state.pods.is_empty() {
                self.unsettled.insert(node.clone());
                visited.insert(node, state);
            }
        }

        // A rolling update replaces available pods in the order of their nodes' names.
        let total = self.updated.len() + self.outdated.len() + self.unsettled.len();
        for node in self.outdated.iter().take(update::max_step(ctx, to_i64(total))) {
            visited.insert(node.clone(), self.state_of(ctx, &matcher, node));
        }

        NodeStates { skipped: to_i64(total - visited.len()), skipped_updated: to_i64(self.updated.len()), visited }
    }

    fn state_of<'a>(&self, ctx: &SyncContext<'a>, matcher: &NodeMatcher<'_>, node: &str) -> NodeState<'a> {
        let view = ctx.view;
        let names = self.pods.get(node).into_iter().flatten();
        let pods = names.filter_map(|name| view.get(&Key::new(&PODS, ctx.subject.namespace(), name)));

        NodeState::new(view, matcher, node, pods)
    }

    fn unsettle(&mut self, node: &str) {
        self.updated.remove(node);
        self.outdated.remove(node);
        self.unsettled.insert(node.to_owned());
    }

    fn insert_pod(&mut self, pod: &Object, selector: &Selector) {
        if !selector::matches(selector, pod) {
            self.unselected.insert(pod.key.clone());
            return;
        }

        if let Some(hash) = pod.meta.label(REVISION_HASH) {
            *self.hashes.entry(hash.to_owned()).or_default() += 1;
        }

        if let Some(node) = node_pods::target_node(pod) {
            self.pods.entry(node.to_owned()).or_default().push(pod.key.name().to_owned());
            self.unsettle(node);
        }
    }

    /// Undoes [`Self::insert_pod`].
    fn remove_pod(&mut self, pod: &Object) {
        if self.unselected.remove(&pod.key) {
            return;
        }

        if let Some(hash) = pod.meta.label(REVISION_HASH)
            && let Some(count) = self.hashes.get_mut(hash)
        {
            *count -= 1;
            if *count == 0 {
                self.hashes.remove(hash);
            }
        }

        if let Some(node) = node_pods::target_node(pod)
            && let Some(names) = self.pods.get_mut(node)
        {
            names.retain(|name| name != pod.key.name());
            if names.is_empty() {
                self.pods.remove(node);
            }
            self.unsettle(node);
        }
    }
}

fn is_controlled(ctx: &SyncContext<'_>, pod: &Object) -> bool {
    let set = &ctx.subject.object;
    pod.meta.controller().is_some_and(|owner| owner.uid == set.meta.uid) && ownership::can_own(set, pod.key.namespace())
}

/// The pod of a settled node.
fn settled_pod<'a>(ctx: &SyncContext<'_>, state: &NodeState<'a>) -> Option<&'a Object> {
    let &[(object, pod)] = state.pods.as_slice() else { return None };
    let is_settled = state.fit.should_run && pod.is_active() && node_pods::is_available(ctx, pod);

    is_settled.then_some(object.as_ref())
}

fn to_i64(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

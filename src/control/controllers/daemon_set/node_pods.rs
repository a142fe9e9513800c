//! The state of a DaemonSet on each node.

use super::SyncContext;
use super::fit::{Fit, NodeMatcher};
use raftsman_api::workloads::{POD_TEMPLATE_GENERATION, REVISION_HASH};
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::pod_summary::SummarizedPod;
use raftsman_reconciler::{PodSummary, pods};
use raftsman_state::{Key, Object, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node's eligibility and daemon pods.
pub(super) struct NodeState<'a> {
    /// Whether the Node object exists.
    pub exists: bool,
    pub fit: Fit,
    /// Scheduled pods first, then oldest first. Excludes terminated pods that are being deleted.
    pub pods: Vec<SummarizedPod<'a>>,
}

impl<'a> NodeState<'a> {
    pub fn new(
        view: &View,
        matcher: &NodeMatcher<'_>,
        name: &str,
        pods: impl Iterator<Item = &'a Arc<Object>>,
    ) -> Self {
        let mut pods: Vec<SummarizedPod<'a>> = pods.map(|object| (object, PodSummary::of(object))).collect();
        pods.retain(|(_, pod)| !(pod.deleting && pod.is_terminal()));
        pods.sort_by_key(|&(object, pod)| (!pod.bound, pod.created, object.key.name()));

        let key = Key::new(&NODES, "", name);
        let node = view.get(&key);
        Self { exists: node.is_some(), fit: node.map(|node| matcher.fit(node)).unwrap_or_default(), pods }
    }
}

/// The nodes that have a pod or need one.
pub(super) struct NodeStates<'a> {
    /// The nodes that this plan may act on, by name.
    pub visited: BTreeMap<String, NodeState<'a>>,
    /// The number of other nodes. Each is eligible, and its only pod is available.
    pub skipped: i64,
    /// How many of the skipped nodes' pods have the current template.
    pub skipped_updated: i64,
}

/// The node that a pod runs on or waits for.
pub(super) fn target_node(pod: &Object) -> Option<&str> {
    pods::bound_node(pod).or_else(|| PodSummary::of(pod).required_node.as_deref())
}

/// Whether the pod has the current template.
pub(super) fn is_updated(ctx: &SyncContext<'_>, pod: &Object) -> bool {
    let generation = pod.meta.label(POD_TEMPLATE_GENERATION);
    pod.meta.label(REVISION_HASH) == Some(ctx.hash.as_str())
        || generation.is_some() && generation == ctx.template_generation()
}

/// Whether the pod has been ready for `minReadySeconds`. `Err` holds the time left until then.
pub(super) fn available(ctx: &SyncContext<'_>, pod: &PodSummary) -> Result<bool, Duration> {
    let seconds = ctx.spec.min_ready_seconds.unwrap_or(0).max(0).unsigned_abs();
    pod.available(Duration::from_secs(seconds.into()), ctx.now.time)
}

pub(super) fn is_available(ctx: &SyncContext<'_>, pod: &PodSummary) -> bool {
    matches!(available(ctx, pod), Ok(true))
}

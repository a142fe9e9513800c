//! Groups a DaemonSet's pods by node.

use super::SyncContext;
use super::fit::{Fit, NodeMatcher};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::workloads::{POD_TEMPLATE_GENERATION, REVISION_HASH};
use raftsman_controller::objects::NODES;
use raftsman_controller::ownership::PodObject;
use raftsman_controller::pods;
use raftsman_state::Object;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node's eligibility and daemon pods.
#[derive(Default)]
pub(super) struct NodeState<'a> {
    /// Whether the Node object exists.
    pub exists: bool,
    pub fit: Fit,
    /// Scheduled pods first, then oldest first. Excludes terminated pods that are being deleted.
    pub pods: Vec<&'a PodObject>,
}

/// Keyed by node name.
pub(super) type NodeStates<'a> = BTreeMap<String, NodeState<'a>>;

pub(super) fn group_by_node<'a>(ctx: &SyncContext<'_>, all: &'a [PodObject]) -> NodeStates<'a> {
    let matcher = NodeMatcher::new(ctx.set);
    let mut nodes: NodeStates<'a> = NodeStates::new();
    for node in ctx.view.list(&NODES, None) {
        let state = NodeState { exists: true, fit: matcher.fit(node), pods: Vec::new() };
        nodes.insert(node.key.name().to_owned(), state);
    }
    for entry in all.iter().filter(|(object, pod)| !(object.meta.deleting && pods::is_terminal(pod))) {
        if let Some(node) = target_node(&entry.1) {
            nodes.entry(node.to_owned()).or_default().pods.push(entry);
        }
    }
    for state in nodes.values_mut() {
        state.pods.sort_by_cached_key(|(object, pod)| {
            let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (pods::node_name(pod).is_none(), created, object.key.name().to_owned())
        });
    }
    nodes
}

/// The node that a pod is bound to or has affinity for.
fn target_node(pod: &Pod) -> Option<&str> {
    let from_affinity = || {
        let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
        let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
        let fields = required.node_selector_terms.iter().flat_map(|term| term.match_fields.iter().flatten());
        let mut names = fields.filter(|field| field.key == "metadata.name" && field.operator == "In");
        names.next()?.values.as_ref()?.first().map(String::as_str)
    };
    pods::node_name(pod).or_else(from_affinity)
}

/// Whether the pod has the current template.
pub(super) fn is_updated(ctx: &SyncContext<'_>, pod: &Object) -> bool {
    let generation = pod.meta.label(POD_TEMPLATE_GENERATION);
    pod.meta.label(REVISION_HASH) == Some(ctx.hash.as_str())
        || generation.is_some() && generation == ctx.template_generation()
}

/// Whether the pod has been ready for `minReadySeconds`. `Err` holds the time left until then.
pub(super) fn available(ctx: &SyncContext<'_>, pod: &Pod) -> Result<bool, Duration> {
    let seconds = ctx.spec.min_ready_seconds.unwrap_or(0).max(0).unsigned_abs();
    pods::available(pod, Duration::from_secs(seconds.into()), ctx.now.time)
}

pub(super) fn is_available(ctx: &SyncContext<'_>, pod: &Pod) -> bool {
    matches!(available(ctx, pod), Ok(true))
}

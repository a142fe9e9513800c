//! Creates daemon pods, and backs off from replacing failed ones.

use super::{SyncContext, fit, node_pods};
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod};
use raftsman_api::workloads::{POD_TEMPLATE_GENERATION, REVISION_HASH};
use raftsman_reconciler::pod_summary::SummarizedPod;
use raftsman_reconciler::{Action, objects, pods};
use raftsman_state::Object;
use std::time::Duration;

/// The number of consecutive pods of the same template that failed on the node before this one.
const FAILURES_ANNOTATION: &str = "raftsman.io/daemon-pod-failures";
/// Doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// A pod that ran for twice this long resets the count.
const MAX_BACKOFF: Duration = Duration::from_secs(900);

fn failures_before(pod: &Object) -> Option<u32> {
    let pod = objects::decode::<Pod>(pod)?;
    pod.metadata.annotations.as_ref()?.get(FAILURES_ANNOTATION)?.parse().ok()
}

/// The remaining backoff before a failed pod is replaced, and the failure count including it. The backoff runs from the
/// pod's creation, which is when its predecessor was deleted.
pub(super) fn backoff(ctx: &SyncContext<'_>, (object, pod): &SummarizedPod<'_>) -> (Duration, u32) {
    if !node_pods::is_updated(ctx, object) {
        return (Duration::ZERO, 0);
    }
    let before = failures_before(object).unwrap_or(0);
    let age = pod.created.map_or(Duration::MAX, |created| ctx.now.since(created));
    if before == 0 || age > MAX_BACKOFF * 2 {
        return (Duration::ZERO, 1);
    }
    let delay = INITIAL_BACKOFF.saturating_mul(1_u32.checked_shl(before - 1).unwrap_or(u32::MAX)).min(MAX_BACKOFF);
    (delay.saturating_sub(age), before.saturating_add(1))
}

/// Creates the pod for a node on which `failures` pods have failed before.
pub(super) fn pod(ctx: &SyncContext<'_>, node: &str, failures: u32) -> Vec<Action> {
    // Each new pod is a slow-start chain of its own, so the salts of one plan differ.
    let salt = ctx.plan.slow_start.len() as u64;
    let prefix = format!("{}-", ctx.subject.name());
    let Some(key) = pods::free_key(ctx.view, ctx.now, ctx.subject.namespace(), &prefix, salt) else {
        return Vec::new();
    };

    let mut pod = pods::from_template(&ctx.spec.template, &ctx.subject, key.name(), prefix);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(REVISION_HASH.to_owned(), ctx.hash.clone());
    if let Some(generation) = ctx.template_generation() {
        labels.insert(POD_TEMPLATE_GENERATION.to_owned(), generation.to_owned());
    }
    if failures > 0 {
        pod.metadata.annotations.get_or_insert_default().insert(FAILURES_ANNOTATION.to_owned(), failures.to_string());
    }

    let spec = pod.spec.get_or_insert_default();
    spec.tolerations = Some(fit::tolerations(ctx.spec.template.spec.as_ref()));

    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    // The template's node affinity has been checked already.
    let only = NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None };
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution =
        Some(NodeSelector { node_selector_terms: vec![only] });

    pods::create_actions(&ctx.subject, key, &pod)
}

//! DaemonSet status.

use super::SyncContext;
use super::node_pods::{self, NodeStates};
use crate::pod_counts::saturating_i32;
use k8s_openapi::api::apps::v1::DaemonSetStatus;
use raftsman_reconciler::{Action, patch};
use std::time::Duration;

/// Updates the status, and requeues for when the next pod becomes available.
pub(super) fn sync(ctx: &mut SyncContext<'_>, nodes: &NodeStates<'_>) {
    let mut desired = nodes.skipped;
    let mut scheduled = nodes.skipped;
    let mut misscheduled = 0;
    let mut ready = nodes.skipped;
    let mut updated = nodes.skipped_updated;
    let mut available = nodes.skipped;

    for state in nodes.visited.values().filter(|state| state.exists) {
        let Some((object, pod)) = state.pods.first() else {
            desired += i64::from(state.fit.should_run);
            continue;
        };
        if !state.fit.should_run {
            misscheduled += 1;
            continue;
        }

        desired += 1;
        scheduled += 1;
        ready += i64::from(pod.ready);
        available += i64::from(node_pods::is_available(ctx, pod));
        updated += i64::from(node_pods::is_updated(ctx, object));
    }

    for (_, pod) in nodes.visited.values().flat_map(|state| &state.pods) {
        if let Err(left) = node_pods::available(ctx, pod) {
            ctx.plan.requeue(left);
        }
    }

    let non_zero = |count: i64| (count > 0).then(|| saturating_i32(count));
    let old = ctx.set.status.clone().unwrap_or_default();
    // A plan that writes pods also writes the status: a steady rollout would otherwise defer it until its end.
    let is_urgent = !ctx.plan.is_empty() || old.observed_generation != ctx.set.metadata.generation;
    let status = DaemonSetStatus {
        observed_generation: ctx.set.metadata.generation,
        desired_number_scheduled: saturating_i32(desired),
        current_number_scheduled: saturating_i32(scheduled),
        number_misscheduled: saturating_i32(misscheduled),
        number_ready: saturating_i32(ready),
        updated_number_scheduled: non_zero(updated),
        number_available: non_zero(available),
        number_unavailable: non_zero(desired - available),
        ..old
    };

    if let Some(patch) = patch::status(&ctx.set.status, &status) {
        match ctx.now.status_delay(is_urgent || (available == desired && updated == desired)) {
            Duration::ZERO => ctx.plan.push(Action::merge_status(&ctx.subject.object, patch)),
            wait => ctx.plan.requeue(wait),
        }
    }
}

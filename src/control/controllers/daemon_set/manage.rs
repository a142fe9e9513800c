//! Keeps one pod on each eligible node and none elsewhere.

use super::node_pods::{self, NodeState, NodeStates};
use super::{SyncContext, create, update};
use raftsman_reconciler::pod_summary::{Phase, SummarizedPod};
use raftsman_reconciler::{Action, pods};

/// Creates and deletes pods. Returns true if it planned anything; a rolling update must then wait.
pub(super) fn manage(ctx: &mut SyncContext<'_>, nodes: &NodeStates<'_>) -> bool {
    let before = ctx.plan.all_chains().count();
    let surge_enabled = update::is_surge_enabled(ctx);
    let limit = pods::burst_limit(&ctx.subject);

    for (node, state) in &nodes.visited {
        if ctx.plan.all_chains().count() - before >= limit {
            // These writes trigger the next plan.
            break;
        }
        if state.fit.should_continue {
            sync_node(ctx, node, state, surge_enabled);
        } else {
            // Pods bound to a deleted node are left to the pod garbage collector.
            let unwanted = state.pods.iter().filter(|(_, pod)| state.exists || !pod.bound);
            unwanted.filter(|(object, _)| !object.meta.deleting).for_each(|(object, _)| {
                ctx.plan.chain(pods::delete_actions(&ctx.subject, object));
            });
        }
    }

    ctx.plan.all_chains().count() > before
}

/// Deletes the terminated and excess pods of an eligible node, and creates a missing one.
fn sync_node(ctx: &mut SyncContext<'_>, node: &str, state: &NodeState<'_>, surge_enabled: bool) {
    let mut running: Vec<SummarizedPod<'_>> = Vec::new();
    let mut actions: Vec<Action> = Vec::new();
    let mut failures = 0;
    let mut backing_off = false;

    for entry in state.pods.iter().filter(|(object, _)| !object.meta.deleting) {
        let (object, pod) = entry;
        if !pod.is_terminal() {
            running.push(*entry);
            continue;
        }

        if pod.phase == Phase::Failed {
            let (left, count) = create::backoff(ctx, entry);
            failures = failures.max(count);
            if !left.is_zero() {
                ctx.plan.requeue(left);
                backing_off = true;
                continue;
            }
        }

        actions.push(terminated_pod_event(ctx, entry, node));
        actions.extend(pods::delete_actions(&ctx.subject, object));
    }

    // Without surge, the next pod is created only after the previous one is gone.
    let terminating = !surge_enabled && state.pods.iter().any(|(object, _)| object.meta.deleting);
    if running.is_empty() && state.fit.should_run && !backing_off && !terminating {
        actions.extend(create::pod(ctx, node, failures));
        return ctx.plan.push_slow_start(actions);
    }

    ctx.plan.chain(actions);
    for (object, _) in excess(ctx, running, surge_enabled) {
        ctx.plan.chain(pods::delete_actions(&ctx.subject, object));
    }
}

fn terminated_pod_event(ctx: &SyncContext<'_>, (object, pod): &SummarizedPod<'_>, node: &str) -> Action {
    let name = format!("{}/{}", object.key.namespace(), object.key.name());

    if pod.phase == Phase::Failed {
        let message = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
        ctx.subject.warning_event("FailedDaemonPod", message)
    } else {
        let message = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
        ctx.subject.normal_event("SucceededDaemonPod", message)
    }
}

/// The excess pods on a node: all but the oldest. With surge, the oldest of each template stays until the new one is
/// available or the old one is unready.
fn excess<'a>(ctx: &SyncContext<'_>, running: Vec<SummarizedPod<'a>>, surge_enabled: bool) -> Vec<SummarizedPod<'a>> {
    if !surge_enabled {
        return running.into_iter().skip(1).collect();
    }
    let (new, old): (Vec<SummarizedPod<'_>>, Vec<SummarizedPod<'_>>) =
        running.into_iter().partition(|(object, _)| node_pods::is_updated(ctx, object));
    let replaced = match (new.first(), old.first()) {
        (Some((_, new)), Some((_, old))) => !old.ready || node_pods::is_available(ctx, new),
        _ => false,
    };
    new.into_iter().skip(1).chain(old.into_iter().skip(usize::from(!replaced))).collect()
}

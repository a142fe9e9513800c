//! DaemonSet `RollingUpdate`, with `maxUnavailable` or `maxSurge`.
//!
//! Mirrors Kubernetes' `pkg/controller/daemon/update.go`.

use super::node_pods::{self, NodeState, NodeStates};
use super::{SyncContext, create};
use crate::int_or_percent::{Rounding, scaled_value};
use k8s_openapi::api::apps::v1::RollingUpdateDaemonSet;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_reconciler::plan::BURST;
use raftsman_reconciler::pod_summary::SummarizedPod;
use raftsman_reconciler::pods;

fn rolling<'a>(ctx: &SyncContext<'a>) -> Option<&'a RollingUpdateDaemonSet> {
    let strategy = ctx.spec.update_strategy.as_ref()?;
    strategy.rolling_update.as_ref().filter(|_| strategy.type_.as_deref() != Some("OnDelete"))
}

fn resolve(value: Option<&IntOrString>, total: i64) -> i64 {
    value.map_or(0, |value| scaled_value(value, total, Rounding::Up)).max(0)
}

pub(super) fn is_surge_enabled(ctx: &SyncContext<'_>) -> bool {
    resolve(rolling(ctx).and_then(|rolling| rolling.max_surge.as_ref()), 1) > 0
}

/// The most available pods that one plan replaces, if at most `nodes` nodes are eligible.
pub(super) fn max_step(ctx: &SyncContext<'_>, nodes: i64) -> usize {
    let Some(rolling) = rolling(ctx) else {
        return 0;
    };
    let step = resolve(rolling.max_surge.as_ref(), nodes).max(resolve(rolling.max_unavailable.as_ref(), nodes));

    usize::try_from(step).unwrap_or(BURST).clamp(1, BURST)
}

/// A node's pods during an update.
struct PodVersions<'a> {
    new: Option<SummarizedPod<'a>>,
    old: Option<SummarizedPod<'a>>,
}

/// `None` if the node has more than one new or more than one old pod.
fn pod_versions<'a>(ctx: &SyncContext<'_>, state: &NodeState<'a>) -> Option<PodVersions<'a>> {
    let live = state.pods.iter().copied().filter(|(object, _)| !object.meta.deleting);
    let (new, old): (Vec<SummarizedPod<'_>>, Vec<SummarizedPod<'_>>) =
        live.partition(|(object, _)| node_pods::is_updated(ctx, object));

    (new.len() <= 1 && old.len() <= 1).then(|| PodVersions { new: new.first().copied(), old: old.first().copied() })
}

/// Takes the next step of an update.
pub(super) fn rolling_update(ctx: &mut SyncContext<'_>, nodes: &NodeStates<'_>) {
    let Some(rolling) = rolling(ctx) else {
        return;
    };
    let desired = nodes.skipped + nodes.visited.values().map(|state| i64::from(state.fit.should_run)).sum::<i64>();
    let surge = resolve(rolling.max_surge.as_ref(), desired);
    if surge > 0 {
        return update_with_surge(ctx, nodes, desired, surge);
    }
    update_without_surge(ctx, nodes, resolve(rolling.max_unavailable.as_ref(), desired).max(1));
}

fn delete_pods<'a>(ctx: &mut SyncContext<'_>, pods: impl Iterator<Item = SummarizedPod<'a>>) {
    pods.take(BURST).for_each(|(object, _)| ctx.plan.chain(pods::delete_actions(&ctx.subject, object)));
}

/// Deletes old pods while at most `max_unavailable` nodes lack an available pod. Replacements are created once they are
/// gone.
fn update_without_surge(ctx: &mut SyncContext<'_>, nodes: &NodeStates<'_>, max_unavailable: i64) {
    let mut unavailable = 0;
    let mut unhealthy = Vec::new();
    let mut healthy = Vec::new();

    for state in nodes.visited.values().filter(|state| state.fit.should_run || !state.pods.is_empty()) {
        match pod_versions(ctx, state) {
            Some(PodVersions { new: None, old: Some(old) }) if node_pods::is_available(ctx, old.1) => healthy.push(old),
            Some(PodVersions { new: None, old: Some(old) }) => {
                // Deleting an unavailable pod costs no availability.
                unhealthy.push(old);
                unavailable += 1;
            }
            Some(PodVersions { new: Some((_, new)), old: None }) if node_pods::is_available(ctx, new) => {}
            _ => unavailable += 1,
        }
    }

    let budget = usize::try_from(max_unavailable - unavailable).unwrap_or(0);
    delete_pods(ctx, unhealthy.into_iter().chain(healthy.into_iter().take(budget)));
}

/// Creates at most `max_surge` new pods next to old ones, and deletes old pods whose replacements are available.
fn update_with_surge(ctx: &mut SyncContext<'_>, nodes: &NodeStates<'_>, desired: i64, max_surge: i64) {
    let mut surging = 0;
    let mut available = nodes.skipped;
    let mut to_delete = Vec::new();
    let mut misscheduled = Vec::new();
    let mut unhealthy = Vec::new();
    let mut healthy = Vec::new();

    for (node, state) in nodes.visited.iter().filter(|(_, state)| state.fit.should_run || !state.pods.is_empty()) {
        let Some(PodVersions { new, old }) = pod_versions(ctx, state) else {
            surging += 1;
            continue;
        };

        let is_available =
            |entry: Option<SummarizedPod<'_>>| entry.is_some_and(|(_, pod)| node_pods::is_available(ctx, pod));
        available += i64::from(is_available(old.or(new)));
        match (new, old) {
            (Some(_), Some(old)) if is_available(new) => to_delete.push(old),
            (Some(_), Some(_)) => surging += 1,
            // The node accepts no new pods: delete the old one once it is unavailable or enough others are available.
            (None, Some(old)) if !state.fit.should_run => {
                let list = if is_available(Some(old)) { &mut misscheduled } else { &mut to_delete };
                list.push(old);
            }
            (None, Some(old)) => {
                let list = if is_available(Some(old)) { &mut healthy } else { &mut unhealthy };
                list.push(node);
            }
            (_, None) => {}
        }
    }

    to_delete.extend(misscheduled.into_iter().take(usize::try_from(available - desired).unwrap_or(0)));
    delete_pods(ctx, to_delete.into_iter());

    let budget = usize::try_from(max_surge - surging).unwrap_or(0);
    let limit = pods::burst_limit(&ctx.subject);
    for node in unhealthy.into_iter().chain(healthy.into_iter().take(budget)).take(limit) {
        let chain = create::pod(ctx, node, 0);
        ctx.plan.push_slow_start(chain);
    }
}

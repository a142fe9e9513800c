//! The `RollingUpdate` and `Recreate` strategies, and cleanup of old ReplicaSets.
//!
//! Mirrors Kubernetes' `pkg/controller/deployment/rolling.go` and `recreate.go`.

use super::replica_sets::OwnedReplicaSet;
use super::{OwnedReplicaSets, SyncContext, limits, replica_sets, revisions, status};
use raftsman_reconciler::Action;

pub(super) fn rolling_update(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) {
    if !revisions::sync_or_create(ctx, all) {
        return status::sync_with_progress(ctx, all);
    }
    if !scale_new(ctx, all) && !scale_down_old(ctx, all) && status::is_complete(ctx, all) {
        clean_up(ctx, all);
    }
    status::sync_with_progress(ctx, all);
}

/// Old pods terminate before new ones are created.
pub(super) fn recreate(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) {
    let has_new = all.new.is_some();
    if has_new && !revisions::sync(ctx, all) {
        return status::sync_with_progress(ctx, all);
    }

    let mut scaled_down = false;
    for old in &mut all.old {
        if old.replicas > 0 {
            scaled_down |= replica_sets::scale(ctx, old, 0);
        }
    }
    if scaled_down || replica_sets::old_pods_running(all) {
        return status::sync_with_progress(ctx, all);
    }

    if !has_new {
        revisions::sync_or_create(ctx, all);
        return status::sync_with_progress(ctx, all);
    }

    let desired = ctx.replicas();
    if let Some(new) = &mut all.new
        && new.replicas != desired
    {
        replica_sets::scale(ctx, new, desired);
    } else if status::is_complete(ctx, all) {
        clean_up(ctx, all);
    }

    status::sync_with_progress(ctx, all);
}

/// Scales the new ReplicaSet towards the desired size. Returns true if its size changed.
fn scale_new(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) -> bool {
    let desired = ctx.replicas();
    let Some(current) = all.new.as_ref().map(|new| new.replicas) else {
        return false;
    };
    let to = match current {
        _ if current == desired => return false,
        _ if current > desired => desired,
        _ => revisions::max_new_replicas(ctx, all, current),
    };
    all.new.as_mut().is_some_and(|new| replica_sets::scale(ctx, new, to))
}

/// Scales old ReplicaSets down as far as availability allows. Returns true if any size changed.
fn scale_down_old(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) -> bool {
    // A ReplicaSet that has not observed its new size may be deleting pods that are still counted.
    let settled = |set: &OwnedReplicaSet| set.pods.active == 0 || set.is_observed();
    if all.old.iter().all(|old| old.replicas == 0) || !all.all().all(settled) {
        return false;
    }

    let min_available = ctx.replicas() - limits::unavailable(ctx.spec);
    let new_unavailable = all.new.as_ref().map_or(0, |new| (new.replicas - new.pods.available).max(0));
    let mut max_scale_down = all.replicas() - min_available - new_unavailable;
    if max_scale_down <= 0 {
        return false;
    }

    // A ReplicaSet that is scaling down counts at its target size: its other pods are about to be deleted.
    let available = all.sum(|set| set.pods.available.min(set.replicas));
    let mut sizes: Vec<i64> = all.old.iter().map(|old| old.replicas).collect();

    // Remove unavailable pods first, since they may block the rollout. Ready but not yet available pods come last among
    // them, because their ReplicaSet deletes unready pods first.
    let healthy: [fn(&OwnedReplicaSet) -> i64; 2] = [|old| old.pods.ready, |old| old.pods.available];
    for healthy in healthy {
        for (old, size) in all.old.iter().zip(&mut sizes) {
            let unhealthy = (*size - healthy(old)).clamp(0, max_scale_down);
            *size -= unhealthy;
            max_scale_down -= unhealthy;
        }
    }

    let mut healthy = (available - min_available).max(0);
    for size in &mut sizes {
        let fewer = (*size).min(healthy);
        *size -= fewer;
        healthy -= fewer;
    }

    let mut scaled = false;
    for (old, size) in all.old.iter_mut().zip(sizes) {
        if old.replicas != size {
            scaled |= replica_sets::scale(ctx, old, size);
        }
    }
    scaled
}

/// Deletes old sets without pods beyond `revisionHistoryLimit`, lowest revision first.
pub(super) fn clean_up(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets) {
    let Some(limit) = ctx.spec.revision_history_limit else {
        return;
    };
    let mut old: Vec<_> = all.old.iter().filter(|set| !set.object.meta.deleting).collect();
    old.sort_by_key(|set| revisions::revision(set.typed.metadata.annotations.as_ref()));
    let excess = old.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
    for set in old.into_iter().take(excess) {
        if set.replicas == 0 && set.pods.active == 0 && set.is_observed() {
            ctx.plan.push(Action::delete_if_unchanged(&set.object));
        }
    }
}

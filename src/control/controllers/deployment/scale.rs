//! Proportional scaling of a Deployment that is paused or in the middle of a rollout.
//!
//! Mirrors Kubernetes' `pkg/controller/deployment/sync.go`.

use super::{OwnedReplicaSet, OwnedReplicaSets, SyncContext, limits, replica_sets};

/// Distributes the desired replicas over the ReplicaSets.
pub(super) fn scale(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) {
    let desired = ctx.replicas();
    if let Some(only) = active_or_newest(all) {
        // Even if its size is right: until its annotation is updated, this counts as a scaling event and blocks the
        // rollout.
        replica_sets::scale(ctx, only, desired);
        return;
    }

    if all.new.as_ref().is_some_and(|new| is_saturated(new, desired)) {
        for old in all.old.iter_mut().filter(|old| old.replicas > 0) {
            replica_sets::scale(ctx, old, 0);
        }
        return;
    }

    let strategy = ctx.spec.strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    if strategy != Some("Recreate") {
        scale_proportionally(ctx, all);
    }
}

/// The only set with pods, or the newest one if none has any.
fn active_or_newest(all: &mut OwnedReplicaSets) -> Option<&mut OwnedReplicaSet> {
    let active = all.all().filter(|set| set.replicas > 0).count();
    match active {
        0 if all.new.is_some() => all.new.as_mut(),
        0 => all.old.last_mut(),
        1 => all.new.iter_mut().chain(&mut all.old).find(|set| set.replicas > 0),
        _ => None,
    }
}

/// The new set has every pod of the deployment, and they are available.
fn is_saturated(new: &OwnedReplicaSet, desired: i64) -> bool {
    new.replicas == desired
        && new.int_annotation(replica_sets::DESIRED_REPLICAS) == Some(desired)
        && new.pods.available == desired
}

fn scale_proportionally(ctx: &mut SyncContext<'_>, all: &mut OwnedReplicaSets) {
    let desired = ctx.replicas();
    let size = if desired > 0 { limits::max_replicas(ctx.spec) } else { 0 };
    let to_add = size - all.replicas();
    let status_replicas: i32 = ctx.deployment.status.as_ref().and_then(|status| status.replicas).unwrap_or(0);

    // The largest first; among equals the newest when growing, the oldest when shrinking.
    let mut active: Vec<&mut OwnedReplicaSet> =
        all.new.iter_mut().chain(all.old.iter_mut().rev()).filter(|set| set.replicas > 0).collect();
    if to_add < 0 {
        active.reverse();
    }
    active.sort_by_key(|set| std::cmp::Reverse(set.replicas));

    let mut sizes: Vec<i64> = Vec::new();
    let mut added = 0;
    for set in &active {
        let share = share(set, desired, size, status_replicas.into(), to_add, added);
        added += share;
        sizes.push(set.replicas + share);
    }

    for (index, (set, mut size)) in active.into_iter().zip(sizes).enumerate() {
        if index == 0 {
            size = (size + to_add - added).max(0);
        }
        replica_sets::scale(ctx, set, size);
    }
}

/// A ReplicaSet's part of the change, in proportion to its part of the total that it was last scaled for.
fn share(set: &OwnedReplicaSet, desired: i64, size: i64, status_replicas: i64, to_add: i64, added: i64) -> i64 {
    let allowed = to_add - added;
    if set.replicas == 0 || to_add == 0 || allowed == 0 {
        return 0;
    }

    let fraction = if desired == 0 {
        -set.replicas
    } else {
        let annotated =
            set.int_annotation(replica_sets::MAX_REPLICAS).filter(|max| *max > 0).unwrap_or(status_replicas);
        if annotated == 0 {
            return 0;
        }
        // All three fit 32 bits: twice their product fits 64.
        (2 * set.replicas * size + annotated) / (2 * annotated) - set.replicas
    };

    if to_add > 0 { fraction.min(allowed) } else { fraction.max(allowed) }
}

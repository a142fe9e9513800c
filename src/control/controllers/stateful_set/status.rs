//! StatefulSet status.

use super::SyncContext;
use super::members::Member;
use super::revisions::Revisions;
use k8s_openapi::api::apps::v1::StatefulSetStatus;
use raftsman_reconciler::{Action, patch};

/// Updates the status. Once all pods are updated and ready, the update revision becomes the current one.
pub(super) fn sync<'a>(ctx: &mut SyncContext<'_>, revisions: &Revisions, members: impl Iterator<Item = &'a Member>) {
    let current = revisions.current().name();
    let update = revisions.update().name();
    let old = ctx.set.status.clone().unwrap_or_default();
    let mut status = StatefulSetStatus {
        observed_generation: ctx.set.metadata.generation,
        current_revision: Some(current.to_owned()),
        update_revision: Some(update.to_owned()),
        collision_count: Some(old.collision_count.unwrap_or(0)),
        conditions: old.conditions,
        ..StatefulSetStatus::default()
    };

    let mut ready = 0;
    let mut available = 0;
    let mut current_replicas = 0;
    let mut updated_replicas = 0;
    for member in members {
        status.replicas += 1;
        ready += i32::from(member.is_ready());
        available += i32::from(member.is_available(ctx));
        if !member.is_terminating() {
            current_replicas += i32::from(member.revision() == current);
            updated_replicas += i32::from(member.revision() == update);
        }
    }

    let desired = ctx.spec.replicas.unwrap_or(1);
    let on_delete =
        ctx.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete");
    if !on_delete && [updated_replicas, ready, status.replicas].iter().all(|count| *count == desired) {
        current_replicas = updated_replicas;
        status.current_revision = Some(update.to_owned());
    }

    let non_zero = |count: i32| (count > 0).then_some(count);
    status.ready_replicas = non_zero(ready);
    status.available_replicas = Some(available);
    status.current_replicas = non_zero(current_replicas);
    status.updated_replicas = non_zero(updated_replicas);

    if let Some(patch) = patch::status(&ctx.set.status, &status) {
        ctx.plan.push(Action::patch_status(&ctx.subject.object, patch));
    }
}

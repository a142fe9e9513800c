//! A StatefulSet's current and update revisions.

use super::members::Member;
use super::{SyncContext, identity};
use crate::history::{self, Revision, RevisionSource};
use serde_json::Value;
use std::collections::BTreeSet;

/// Label of a revision: the hash of the data, as upstream writes it.
const HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// All revisions, oldest first, with the indexes of the current and update revisions.
pub(super) struct Revisions {
    all: Vec<Revision>,
    current: usize,
    update: usize,
}

impl Revisions {
    /// The revision of pods that the update has not reached.
    pub fn current(&self) -> &Revision {
        &self.all[self.current]
    }

    /// The revision of the spec's template.
    pub fn update(&self) -> &Revision {
        &self.all[self.update]
    }
}

/// Finds the current and update revisions. `None`: the plan creates or renumbers one, and the next plan finds it.
pub(super) fn resolve(ctx: &mut SyncContext<'_>, all: Vec<Revision>) -> Option<Revisions> {
    let status = ctx.set.status.as_ref();
    let source = RevisionSource {
        owner: &ctx.subject,
        template: &ctx.spec.template,
        annotations: ctx.set.metadata.annotations.as_ref(),
        collisions: status.and_then(|status| status.collision_count),
        label: HASH_LABEL,
    };
    let update = history::ensure_latest(ctx.view, &source, &all, &mut ctx.plan)?;

    let recorded = status.and_then(|status| status.current_revision.as_deref());
    let current = all.iter().position(|revision| Some(revision.name()) == recorded).unwrap_or(update);
    Some(Revisions { all, current, update })
}

/// Deletes unused revisions beyond `revisionHistoryLimit`, oldest first.
pub(super) fn truncate<'a>(
    ctx: &mut SyncContext<'_>,
    revisions: &Revisions,
    members: impl Iterator<Item = &'a Member>,
) {
    let mut live: BTreeSet<&str> = members.map(Member::revision).collect();
    live.extend([revisions.current().name(), revisions.update().name()]);
    let limit = ctx.spec.revision_history_limit;
    let deletions = history::truncate(&revisions.all, limit, |revision| live.contains(revision.name()));
    deletions.into_iter().for_each(|deletion| ctx.plan.push(deletion));
}

/// The revision for a new pod: the current one below the partition, otherwise the update revision.
pub(super) fn revision_for_new_pod<'a>(ctx: &SyncContext<'_>, revisions: &'a Revisions, ordinal: i64) -> &'a Revision {
    let strategy = ctx.spec.update_strategy.as_ref();
    let rolling = strategy.is_none_or(|strategy| strategy.type_.as_deref() != Some("OnDelete"));
    let partition = strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.partition).unwrap_or(0);
    if rolling && ordinal - ctx.start() < partition.into() { revisions.current() } else { revisions.update() }
}

pub(super) fn new_pod(ctx: &SyncContext<'_>, revisions: &Revisions, ordinal: i64) -> Option<Value> {
    let revision = revision_for_new_pod(ctx, revisions, ordinal);
    identity::pod(ctx, &revision.template()?, revision.name(), ordinal)
}

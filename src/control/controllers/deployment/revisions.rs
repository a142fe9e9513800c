//! Finds or creates the new ReplicaSet, and maintains revision numbers.
//!
//! Mirrors Kubernetes' `pkg/controller/deployment/sync.go`.

use super::{OwnedReplicaSets, SyncContext, conditions, limits, replica_sets};
use crate::pod_counts;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetSpec};
use raftsman_apimachinery::names;
use raftsman_reconciler::Action;
use raftsman_reconciler::objects::REPLICA_SETS;
use raftsman_state::Key;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Annotation: the revision number of a template.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
const MAX_HISTORY_LEN: usize = 2000;
/// Deployment annotations that are not copied to ReplicaSets.
const NOT_INHERITED: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    crate::replicas::rebalance::ANNOTATION,
    REVISION,
    HISTORY,
    replica_sets::DESIRED_REPLICAS,
    replica_sets::MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
];

pub(crate) fn revision(annotations: Option<&BTreeMap<String, String>>) -> i64 {
    annotations.and_then(|all| all.get(REVISION)?.parse().ok()).unwrap_or(0)
}

/// The revision number for the new ReplicaSet: one more than any old one has.
fn next_revision(all: &OwnedReplicaSets) -> i64 {
    let newest = all.old.iter().map(|set| revision(set.typed.metadata.annotations.as_ref())).max();

    newest.unwrap_or(0).saturating_add(1)
}

/// Like [`sync`], but creates the new ReplicaSet if it is missing.
pub(super) fn sync_or_create(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets) -> bool {
    if all.new.is_some() {
        return sync(ctx, all);
    }

    create_replica_set(ctx, all, next_revision(all));
    false
}

/// Updates the annotations of the new ReplicaSet, if it exists, and the Deployment's revision. Returns false if the rest
/// must wait for these writes.
pub(super) fn sync(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets) -> bool {
    let Some(new) = &all.new else { return true };
    let next_revision = next_revision(all);

    let mut changes = inherited(ctx, new.typed.metadata.annotations.as_ref());
    let before = new.annotation(REVISION).unwrap_or("");
    let current = revision(new.typed.metadata.annotations.as_ref());
    if next_revision > current {
        changes.push((REVISION.to_owned(), next_revision.to_string().into()));
        if !before.is_empty() && current > 0 {
            let history = history(new.annotation(HISTORY).unwrap_or(""), before);
            changes.push((HISTORY.to_owned(), history.into()));
        }
    }

    let min_ready = ctx.spec.min_ready_seconds;
    let current_min_ready = new.typed.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
    if !changes.is_empty() || min_ready.unwrap_or(0) != current_min_ready.unwrap_or(0) {
        let mut patch = replica_sets::annotations(changes);
        if min_ready.unwrap_or(0) != current_min_ready.unwrap_or(0) {
            patch["spec"] = json!({ "minReadySeconds": min_ready });
        }
        let patch = new.patch(patch);
        ctx.plan.push(patch);
        // The patch changes the ReplicaSet's store revision, so further writes wait for the next plan.
        return false;
    }

    set_deployment_revision(ctx, current.max(next_revision));
    conditions::record_found(ctx, new.name())
}

/// The Deployment's annotations that a ReplicaSet does not have yet.
fn inherited(ctx: &SyncContext<'_>, present: Option<&BTreeMap<String, String>>) -> Vec<(String, Value)> {
    let annotations = ctx.deployment.metadata.annotations.iter().flatten();
    let annotations = annotations.filter(|(key, _)| !NOT_INHERITED.contains(&key.as_str()));
    annotations
        .filter(|(key, value)| present.and_then(|all| all.get(*key)) != Some(value))
        .map(|(key, value)| (key.clone(), value.as_str().into()))
        .collect()
}

/// Appends a revision to the history, dropping the oldest entries if it gets too long.
fn history(old: &str, revision: &str) -> String {
    let mut parts: Vec<&str> = old.split(',').filter(|part| !part.is_empty()).chain([revision]).collect();
    while parts.len() > 1 && parts.iter().map(|part| part.len() + 1).sum::<usize>() > MAX_HISTORY_LEN {
        parts.remove(0);
    }
    parts.join(",")
}

fn set_deployment_revision(ctx: &mut SyncContext<'_>, next_revision: i64) {
    if revision(ctx.deployment.metadata.annotations.as_ref()) != next_revision {
        let patch = replica_sets::annotations([(REVISION.to_owned(), next_revision.to_string().into())]);
        // Written through the status subresource, because other annotation changes increment the generation.
        let patch = ctx.patch_status(patch);
        ctx.plan.push(patch);
    }
}

fn create_replica_set(ctx: &mut SyncContext<'_>, all: &OwnedReplicaSets, next_revision: i64) {
    let collisions = ctx.deployment.status.as_ref().and_then(|status| status.collision_count);
    let Ok(json) = serde_json::to_value(&ctx.spec.template) else {
        return;
    };

    let hash = names::template_hash(&json, collisions.map(i64::from));
    let name = ctx.subject.object.key.name();
    let namespace = ctx.subject.object.key.namespace();
    let key = Key::new(&REPLICA_SETS, namespace, &format!("{name}-{hash}"));
    if ctx.view.get(&key).is_some() {
        // Hash collision, or an unrelated object has this name.
        let patch = json!({ "status": { "collisionCount": collisions.unwrap_or(0).saturating_add(1) } });
        let patch = ctx.patch_status(patch);
        return ctx.plan.push(patch);
    }

    let replicas = initial_replicas(ctx, all);
    let Some(object) = build_replica_set(ctx, &key, &hash, next_revision, replicas) else {
        return;
    };

    let mut chain = vec![Action::Create { key: key.clone(), object }];
    if replicas > 0 {
        chain.push(replica_sets::scaled_event(ctx, key.name(), 0, replicas));
    }
    chain.extend(conditions::created(ctx, key.name()));
    ctx.plan.chain(chain);

    conditions::report_create_failure(ctx);
    set_deployment_revision(ctx, next_revision);
}

/// The replicas that a new ReplicaSet may start with.
pub(super) fn initial_replicas(ctx: &SyncContext<'_>, all: &OwnedReplicaSets) -> i64 {
    max_new_replicas(ctx, all, 0)
}

/// The size that the new ReplicaSet may scale up to from `current`.
pub(super) fn max_new_replicas(ctx: &SyncContext<'_>, all: &OwnedReplicaSets, current: i64) -> i64 {
    let Some(occupied) = all.occupied() else { return current };
    let headroom = ctx.replicas().saturating_add(limits::surge(ctx.spec)) - occupied;
    if headroom <= 0 { current } else { current + headroom.min(ctx.replicas() - current) }
}

fn build_replica_set(ctx: &SyncContext<'_>, key: &Key, hash: &str, next_revision: i64, replicas: i64) -> Option<Value> {
    let mut template = ctx.spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(replica_sets::HASH_LABEL.to_owned(), hash.to_owned());
    let labels = labels.clone();

    let mut selector = ctx.spec.selector.clone();
    selector.match_labels.get_or_insert_default().insert(replica_sets::HASH_LABEL.to_owned(), hash.to_owned());

    let desired = ctx.replicas();
    let max_replicas = limits::max_replicas(ctx.spec);
    let mut annotations: BTreeMap<String, String> =
        inherited(ctx, None).into_iter().filter_map(|(key, value)| Some((key, value.as_str()?.to_owned()))).collect();
    annotations.insert(REVISION.to_owned(), next_revision.to_string());
    annotations.insert(replica_sets::DESIRED_REPLICAS.to_owned(), desired.to_string());
    annotations.insert(replica_sets::MAX_REPLICAS.to_owned(), max_replicas.to_string());

    let owner = ctx.subject.reference();
    let mut set = ReplicaSet::default();
    set.metadata.name = Some(key.name().to_owned());
    set.metadata.namespace = Some(key.namespace().to_owned());
    set.metadata.labels = Some(labels);
    set.metadata.annotations = Some(annotations);
    set.metadata.owner_references = Some(vec![owner]);
    set.spec = Some(ReplicaSetSpec {
        replicas: Some(pod_counts::saturating_i32(replicas)),
        min_ready_seconds: ctx.spec.min_ready_seconds,
        selector,
        template: Some(template),
    });
    serde_json::to_value(&set).ok()
}

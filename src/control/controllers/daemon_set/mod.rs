//! DaemonSet controller: runs one pod on every eligible node.
//!
//! Mirrors Kubernetes' `pkg/controller/daemon/daemon_controller.go`.

mod create;
mod fit;
mod manage;
mod node_pods;
mod set_index;
mod status;
#[cfg(test)]
mod tests;
mod update;

use crate::history;
use fit::NodeMatcher;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use parking_lot::Mutex;
use raftsman_api::workloads::{REVISION_HASH, TEMPLATE_GENERATION};
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::index::{LabelIndex, SelectorIndex};
use raftsman_reconciler::objects::{self, CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PODS};
use raftsman_reconciler::subject::Subject;
use raftsman_reconciler::{Action, Controller, Now, Plan, PodSummary, TypeMeta, WorkKey, ownership, pods, selector};
use raftsman_state::{Change, Object, Resource, View};
use set_index::SetIndex;
use std::collections::HashMap;
use std::sync::Arc;

pub struct DaemonSetController {
    sets: SelectorIndex,
    /// A plan is the same with or without its set's index.
    indexes: Mutex<HashMap<WorkKey, SetIndex>>,
    nodes: LabelIndex,
    orphaned_pods: LabelIndex,
    orphaned_revisions: history::OrphanedRevisions,
}

impl Default for DaemonSetController {
    fn default() -> Self {
        Self {
            sets: SelectorIndex::new(&DAEMON_SETS, adoption_selector),
            indexes: Mutex::default(),
            nodes: LabelIndex::new(&NODES),
            orphaned_pods: LabelIndex::orphaned_pods(),
            orphaned_revisions: history::OrphanedRevisions::default(),
        }
    }
}

/// The inputs and the accumulated output of one plan.
struct SyncContext<'a> {
    view: &'a View,
    now: &'a Now,
    subject: Subject,
    set: &'a DaemonSet,
    spec: &'a DaemonSetSpec,
    /// The template hash of the newest revision.
    hash: String,
    plan: Plan,
}

impl SyncContext<'_> {
    fn template_generation(&self) -> Option<&str> {
        self.set.metadata.annotations.as_ref()?.get(TEMPLATE_GENERATION).map(String::as_str)
    }
}

fn selector(set: &DaemonSet) -> Option<Selector> {
    selector::for_workload(&set.spec.as_ref()?.selector)
}

fn adoption_selector(set: &Object) -> Option<Selector> {
    ownership::cached_selector(set, || selector(&*objects::decode::<DaemonSet>(set)?))
}

/// The DaemonSets for which a node's change alters its eligibility.
fn affected_by_node(change: &Change, view: &View) -> Vec<WorkKey> {
    if view.list(&DAEMON_SETS, None).next().is_none() {
        return Vec::new();
    }

    let before = change.previous.as_ref().filter(|_| !change.deleted);
    if before.is_some_and(|before| fit::same_labels_and_taints(before, &change.object)) {
        return Vec::new();
    }

    let is_affected = |set: &&Arc<Object>| {
        let Some(typed) = objects::decode::<DaemonSet>(set) else { return false };
        let fits = NodeMatcher::new(&typed);
        let old_fit = before.map(|node| fits.fit(node)).unwrap_or_default();
        old_fit != fits.fit(&change.object)
    };
    view.list(&DAEMON_SETS, None).filter(is_affected).map(|set| set.key.clone()).collect()
}

/// Whether a plan reads this change of a pod. Most status updates alter nothing.
fn is_read_by_plan(change: &Change) -> bool {
    let pod = PodSummary::of(&change.object);
    let is_retargeted =
        change.previous.as_ref().is_some_and(|old| PodSummary::of(old).required_node != pod.required_node);

    // A terminated pod's phase and annotations decide its backoff.
    pods::affects_counts(change) || pods::is_binding(change) || is_retargeted || pod.is_terminal()
}

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*DAEMON_SETS, &*NODES, &*PODS, &*CONTROLLER_REVISIONS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *DAEMON_SETS {
            // The plan of a deleted set drops its index.
            vec![change.key().clone()]
        } else if *resource == *NODES {
            affected_by_node(change, view)
        } else if *resource == *PODS {
            // Owners first, so that only daemon pods are summarized.
            let owners = ownership::affected_owners(change, view, &self.sets);
            if !owners.is_empty() && is_read_by_plan(change) { owners } else { Vec::new() }
        } else if *resource == *CONTROLLER_REVISIONS {
            ownership::affected_owners(change, view, &self.sets)
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        // A set's deletion may be among the missed changes.
        self.indexes.lock().retain(|key, _| view.get(key).is_some());

        objects::keys(view, &DAEMON_SETS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        // Taken out, so that sets are planned concurrently and a panic leaves no half-updated index.
        let index = self.indexes.lock().remove(key);

        let Some((object, set)) = objects::get::<DaemonSet>(view, key).filter(|(object, _)| !object.meta.deleting)
        else {
            return Plan::none();
        };
        let (Some(spec), Some(selector)) = (&set.spec, selector(&set)) else {
            return Plan::none();
        };
        let subject = Subject { object, type_meta: TypeMeta::DAEMON_SET };
        let mut ctx = SyncContext { view, now, subject, set: &set, spec, hash: String::new(), plan: Plan::none() };

        let index = index.and_then(|index| index.catch_up(&ctx, &selector));
        let mut index = index.unwrap_or_else(|| SetIndex::build(&ctx, &selector, &self.nodes));
        reconcile(&mut ctx, &selector, self, &mut index);
        self.indexes.lock().insert(key.clone(), index);

        ctx.plan
    }
}

/// The adoptions and releases of pods. Planning them reads all of the set's pods, so that is skipped if there are none.
fn claim_pods(ctx: &SyncContext<'_>, selector: &Selector, orphans: &LabelIndex, index: &SetIndex) -> Vec<Action> {
    let can_adopt = orphans.select(ctx.view, ctx.subject.namespace(), selector).iter().any(|pod| !pod.meta.deleting);
    if !can_adopt && !index.has_pods_to_release() {
        return Vec::new();
    }

    let (_, claims) = ownership::claim_pods(ctx.view, &ctx.subject, selector, orphans, |_| true, |_| true);
    claims
}

fn reconcile(ctx: &mut SyncContext<'_>, selector: &Selector, controller: &DaemonSetController, index: &mut SetIndex) {
    ctx.plan.chain(ctx.subject.failure_event(ctx.now).into_iter().collect());

    let claims = claim_pods(ctx, selector, &controller.orphaned_pods, index);
    let (revisions, adoptions) = history::claim(ctx.view, &ctx.subject, selector, &controller.orphaned_revisions);
    if !claims.is_empty() || !adoptions.is_empty() {
        // The next plan sees the result of these adoptions and releases.
        claims.into_iter().chain(adoptions).for_each(|change| ctx.plan.push(change));
        return;
    }

    let source = history::RevisionSource {
        owner: &ctx.subject,
        template: &ctx.spec.template,
        annotations: ctx.set.metadata.annotations.as_ref(),
        collisions: ctx.set.status.as_ref().and_then(|status| status.collision_count),
        label: REVISION_HASH,
    };
    let Some(newest) = history::ensure_latest(ctx.view, &source, &revisions, &mut ctx.plan) else {
        return;
    };
    let hash = |revision: &history::Revision| revision.object.meta.label(REVISION_HASH).unwrap_or("").to_owned();
    ctx.hash = hash(&revisions[newest]);

    let nodes = index.visit(ctx);
    if !manage::manage(ctx, &nodes) {
        update::rolling_update(ctx, &nodes);
    }

    let needed = |revision: &history::Revision| {
        let hash = hash(revision);
        hash == ctx.hash || index.has_pods_with_hash(&hash)
    };
    let deletions = history::truncate(&revisions, ctx.spec.revision_history_limit, needed);
    deletions.into_iter().for_each(|deletion| ctx.plan.push(deletion));

    status::sync(ctx, &nodes);
}

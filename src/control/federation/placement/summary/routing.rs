//! Finds the policies whose status a change may alter. The View may be newer than the change: what a later change has
//! altered is found for that one.

use crate::membership::registration::cluster_of_namespace;
use crate::membership::{CLUSTER_PROFILES, WORKS, changes_member, membership_key};
use crate::model::NAMESPACE;
use crate::placement::policy::{POLICIES, Policy, changes_only_status};
use crate::placement::template::{CRDS, DEPENDENCIES};
use crate::placement::work::Work;
use crate::placement::work_index::WorkIndex;
use raftsman_api::placement::{TEMPLATE_LABEL, is_placeable};
use raftsman_reconciler::objects::{AUTOSCALERS, CONFIG_MAPS, NAMESPACES};
use raftsman_reconciler::templates::target_namespace;
use raftsman_state::{Change, Key, Object, Resource, View};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a policy's status reads besides the resources that it selects.
pub(super) fn common_resources() -> [Resource; 7] {
    [
        WORKS.clone(),
        POLICIES.clone(),
        CLUSTER_PROFILES.clone(),
        NAMESPACES.clone(),
        CONFIG_MAPS.clone(),
        AUTOSCALERS.clone(),
        Resource::from(CRDS),
    ]
}

/// The changed object if it can be a template, or the template of a changed Work.
pub(super) fn template_of(change: &Change) -> Option<Key> {
    let key = change.key();

    if key.resource == *WORKS && key.namespace() != NAMESPACE {
        versions(change).find_map(|object| Work::parse(object)).map(|work| work.spec.source.key())
    } else {
        is_placeable(key.resource.group(), key.resource.plural()).then(|| key.clone())
    }
}

/// The policies for which a change may alter the contribution of any template.
pub(super) fn invalidated(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = change.key();
    let is_update = change.previous.is_some() && !change.deleted;
    let is_member = key.resource == *CLUSTER_PROFILES && changes_member(change);
    let is_member_namespace = key.resource == *NAMESPACES && cluster_of_namespace(key.name()).is_some();

    if is_member || is_member_namespace || *key == membership_key() {
        policies(view, None).map(|policy| policy.key()).collect()
    } else if key.resource == *POLICIES && !changes_only_status(change) {
        let parsed = versions(change).filter_map(|object| Policy::parse(object).ok());
        parsed.flat_map(|policy| competitors(view, &policy)).chain([key.clone()]).collect()
    } else if key.resource == *NAMESPACES && changes_target(change) {
        let reads_namespace = |policy: &Arc<Policy>| {
            let own = policy.metadata.namespace.as_str();
            own == key.name() || target_namespace(view, own) == Some(key.name())
        };
        policies(view, None).filter(reads_namespace).flat_map(|policy| competitors(view, &policy)).collect()
    } else if key.resource.as_str() == CRDS && !is_update {
        let Some((plural, group)) = key.name().split_once('.') else { return BTreeSet::new() };
        let defined = Resource::new(group, plural);
        policies(view, None).filter(|policy| policy.resources().contains(&defined)).map(|policy| policy.key()).collect()
    } else {
        BTreeSet::new()
    }
}

/// It has an index, so each thread needs its own.
#[derive(Default)]
pub(super) struct Router(WorkIndex);

impl Router {
    /// The policies for which a change of a template or of a Work may alter some contributions.
    pub fn readers(&self, change: &Change, view: &View) -> BTreeSet<Key> {
        let Some(template) = template_of(change) else { return BTreeSet::new() };
        let neighbours = || policies(view, Some(template.namespace()));

        if change.key().resource == *AUTOSCALERS {
            // The target may be of any resource.
            return neighbours().map(|policy| policy.key()).collect();
        }
        if change.key().resource != *WORKS {
            return versions(change).flat_map(|object| selecting(view, object)).collect();
        }

        let mut readers = BTreeSet::new();
        let mut templates = BTreeSet::from([template.clone()]);
        if DEPENDENCIES.contains(&template.resource.as_str()) {
            templates.extend(self.0.users_of(view, &template));
            // A rollout also waits for the dependencies of a revision that no Work has yet.
            readers.extend(neighbours().filter(|policy| policy.spec.rollout.is_some()).map(|policy| policy.key()));
        }

        readers.extend(templates.iter().filter_map(|key| view.get(key)).flat_map(|object| selecting(view, object)));
        readers
    }
}

fn versions(change: &Change) -> impl Iterator<Item = &Arc<Object>> {
    change.previous.iter().chain([&change.object])
}

fn policies<'a>(view: &'a View, namespace: Option<&str>) -> impl Iterator<Item = Arc<Policy>> + use<'a> {
    view.list(&POLICIES, namespace).filter_map(|object| Policy::parse(object).ok())
}

fn selecting(view: &View, template: &Object) -> Vec<Key> {
    Policy::selecting(view, template).map(|policy| policy.key()).collect()
}

/// A policy, and those whose status depends on what it places.
fn competitors(view: &View, policy: &Policy) -> BTreeSet<Key> {
    let mut keys = BTreeSet::from([policy.key()]);

    for object in policy.selected(view) {
        keys.extend(selecting(view, object));
    }
    // An autoscaler counts for its target once any policy places it.
    if policy.selected_of(view, &AUTOSCALERS).next().is_some() {
        keys.extend(policies(view, Some(&policy.metadata.namespace)).map(|other| other.key()));
    }

    keys
}

/// Whether a Namespace's change alters [`target_namespace`].
fn changes_target(change: &Change) -> bool {
    let before = change.previous.as_ref().and_then(|namespace| namespace.meta.label(TEMPLATE_LABEL));
    let after = change.object.meta.label(TEMPLATE_LABEL);

    if change.deleted { after.is_some() } else { before != after }
}

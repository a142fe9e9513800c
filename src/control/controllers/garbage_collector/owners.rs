//! Resolves owner references for the garbage collector.

use super::FOREGROUND;
use crate::aggregation::{self, API_SERVICES};
use crate::crd::outline;
use crate::finalizers;
use raftsman_apimachinery::meta::OwnerRef;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::ownership::can_own;
use raftsman_reconciler::{Action, TypeMeta, objects};
use raftsman_resources::crd::KIND_INDEX;
use raftsman_resources::kind::intern;
use raftsman_resources::registry;
use raftsman_state::Key;
use raftsman_state::{Object, View};
use serde_json::Value;
use std::sync::Arc;

/// Whether the object is in foreground deletion, waiting for its dependents.
pub(super) fn is_deleting_dependents(object: &Object) -> bool {
    object.meta.deleting && finalizers::of(object).iter().any(|name| name == FOREGROUND)
}

/// Whether all owners exist, are valid and are not being deleted, judging by metadata alone. If so, there is nothing to
/// collect until one of them changes.
pub(super) fn has_only_live_owners(view: &View, dependent: &Object) -> bool {
    let owners = &dependent.meta.owners;
    let namespace = dependent.key.namespace();
    let is_live = |owner: &Arc<Object>| !owner.meta.deleting && can_own(owner, namespace);
    // The references of a cluster-scoped object are also checked by kind, which only its JSON has.
    owners.iter().all(|owner| !namespace.is_empty() && view.by_uid(&owner.uid).is_some_and(is_live))
}

pub(super) enum OwnerState {
    /// Exists, or cannot be proven absent. An owner in background deletion counts until it is gone.
    Solid,
    /// In foreground deletion: waits for this dependent.
    WaitingForDependents,
    /// Deleted, or never existed.
    Absent,
    /// In another namespace, so the reference is invalid.
    OtherNamespace,
}

pub(super) fn classify(view: &View, dependent: &Object, owner: &OwnerRef<'_>) -> OwnerState {
    match view.by_uid(owner.uid) {
        // Such a reference is invalid, which is no proof that an owner is gone.
        Some(owner_object) if dependent.key.namespace().is_empty() && !can_own(owner_object, "") => OwnerState::Solid,
        Some(owner_object) if !can_own(owner_object, dependent.key.namespace()) => OwnerState::OtherNamespace,
        Some(owner_object) if is_deleting_dependents(owner_object) => OwnerState::WaitingForDependents,
        Some(_) => OwnerState::Solid,
        // An owner whose kind is not stored here cannot be checked, so it is assumed to exist.
        None if namespaced(view, owner).is_none() || is_aggregated(view, owner) => OwnerState::Solid,
        None => OwnerState::Absent,
    }
}

/// Whether an extension API server serves the owner's API version. Its objects are not in this store, even if a CRD
/// defines the same kind.
fn is_aggregated(view: &View, owner: &OwnerRef<'_>) -> bool {
    let Some((group, version)) = owner.api_version.rsplit_once('/') else { return false };
    let key = Key::new(&API_SERVICES, "", &format!("{version}.{group}"));
    view.get(&key).is_some_and(|service| aggregation::is_remote(service))
}

/// Whether the owner's kind is namespaced; `None` if the kind is unknown.
fn namespaced(view: &View, owner: &OwnerRef<'_>) -> Option<bool> {
    let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);
    let mut built_in = registry::all().iter().map(|kind| kind.info());
    if let Some(info) = built_in.find(|info| info.group == group && info.kind == owner.kind) {
        return Some(info.namespaced);
    }
    let crd = view.by_index(KIND_INDEX, &format!("{group}/{}", owner.kind)).next()?;
    Some(outline(crd).at("spec.scope").as_str()? == "Namespaced")
}

pub(super) fn is_namespaced(view: &View, owner: &OwnerRef<'_>) -> bool {
    namespaced(view, owner) == Some(true)
}

/// A warning Event about a reference to an object that cannot own this one.
pub(super) fn invalid_owner_event(object: &Object, owner: &OwnerRef<'_>) -> Action {
    let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
    let namespace = object.key.namespace();
    let message = format!(
        "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    let type_meta = TypeMeta { api_version: intern(json.text("apiVersion")), kind: intern(json.text("kind")) };
    objects::warning_event(object, type_meta, "OwnerRefInvalidNamespace", message)
}

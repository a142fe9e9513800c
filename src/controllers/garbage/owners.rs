//! What the references of an object lead to.

use super::FOREGROUND;
use crate::aggregation::{self, API_SERVICES};
use crate::ownership::can_own;
use crate::{Action, Key, objects};
use raftsman_api::custom::DEFINES;
use raftsman_api::kind::kept;
use raftsman_api::meta::{self, OwnerRef};
use raftsman_api::registry;
use raftsman_api::value::At;
use raftsman_state::{Object, View};
use serde_json::Value;

/// It is in foreground deletion: it waits for its dependents.
pub(super) fn waits(object: &Object) -> bool {
    object.meta.deleting && {
        let json: Value = serde_json::from_slice(&object.json).unwrap_or_default();
        meta::finalizers(&json).contains(&FOREGROUND)
    }
}

/// What the owner of a reference is.
pub(super) enum Found {
    /// There, and to stay (or being deleted in the background: then it is gone soon).
    Solid,
    /// In foreground deletion: waits for this dependent.
    Waiting,
    /// Gone, or never was.
    Gone,
    /// In another namespace: it owns nothing here.
    Elsewhere,
}

pub(super) fn find(view: &View, dependent: &Object, owner: &OwnerRef<'_>) -> Found {
    match view.by_uid(owner.uid) {
        // Such a reference is invalid, which is no proof that an owner is gone.
        Some(found) if dependent.key.namespace().is_empty() && !can_own(found, "") => Found::Solid,
        Some(found) if !can_own(found, dependent.key.namespace()) => Found::Elsewhere,
        Some(found) if waits(found) => Found::Waiting,
        Some(_) => Found::Solid,
        // Of a kind that is not served here nothing can be said, so it counts as there.
        None if namespaced(view, owner).is_none() || is_aggregated(view, owner) => Found::Solid,
        None => Found::Gone,
    }
}

/// Whether an extension API server serves the owner's API version. Its objects are not in this store, even if a CRD
/// defines the same kind.
fn is_aggregated(view: &View, owner: &OwnerRef<'_>) -> bool {
    let Some((group, version)) = owner.api_version.rsplit_once('/') else { return false };
    let key = Key::new(&API_SERVICES, "", &format!("{version}.{group}"));
    view.get(&key).is_some_and(|service| aggregation::is_remote(service))
}

/// Whether objects of the kind that a reference names live in namespaces; `None`: no such kind is served here.
fn namespaced(view: &View, owner: &OwnerRef<'_>) -> Option<bool> {
    let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);
    let mut built_in = registry::all().iter().map(|kind| kind.info());
    if let Some(info) = built_in.find(|info| info.group == group && info.kind == owner.kind) {
        return Some(info.namespaced);
    }
    let definition = view.by_index(DEFINES, &format!("{group}/{}", owner.kind)).next()?;
    let definition: Value = serde_json::from_slice(&definition.json).ok()?;
    Some(definition.text("spec.scope") == "Namespaced")
}

/// The owner lives in a namespace, as its kind says.
pub(super) fn is_namespaced(view: &View, owner: &OwnerRef<'_>) -> bool {
    namespaced(view, owner) == Some(true)
}

/// Tells whoever wrote it of a reference to what cannot own this object.
pub(super) fn invalid_owner(object: &Object, owner: &OwnerRef<'_>) -> Action {
    let json: Value = serde_json::from_slice(&object.json).unwrap_or_default();
    let namespace = object.key.namespace();
    let message = format!(
        "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    let names = (kept(json.text("apiVersion")), kept(json.text("kind")));
    objects::event(object, names, false, "OwnerRefInvalidNamespace", message)
}

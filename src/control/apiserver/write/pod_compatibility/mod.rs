//! Keeps the workloads that release 0.1 stored working, although its rules for pod specs differed from those of Kubernetes.
//!
//! - [`defaults`] keeps a stored spec in the form in which it was stored, so that an update does not roll it out.
//! - [`waive_new_rules`] lets controllers derive objects from it, although validation has become stricter.

mod defaults;

pub(super) use defaults::SpecDefaults;

use super::{Caller, Warnings};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_resources::kinds::pod::new_rules;
use raftsman_state::{Object, View};
use serde_json::Value;
use std::sync::Arc;

/// The stored object that controls `object`. It may be a custom resource from which an operator derives pods or workloads.
pub(crate) fn stored_controller<'a>(view: &'a View, object: &Value) -> Option<&'a Arc<Object>> {
    view.by_uid(meta::controller(object)?.uid)
}

/// Removes the causes of [new rules](new_rules) if the write may derive from what release 0.1 stored: if one of raftsman's own
/// components makes it, or if it creates an object for a stored controller. A client then gets them as warnings.
///
/// Any client can name a controller. That gains it only what release 0.1 accepted, and admission runs as usual.
pub(super) fn waive_new_rules(
    view: &View,
    caller: &Caller,
    created: Option<&Value>,
    causes: &mut Vec<Cause>,
    warnings: &Warnings,
) {
    let is_derived = || !caller.is_client || created.is_some_and(|object| stored_controller(view, object).is_some());

    if causes.iter().all(new_rules::is_marked) && !causes.is_empty() && is_derived() {
        for cause in causes.drain(..).filter(|_| caller.is_client) {
            warnings.add(format!("{}: {}; Kubernetes rejects this", cause.field, cause.message));
        }
    }
    causes.iter_mut().for_each(new_rules::unmark);
}

#[cfg(test)]
mod tests;

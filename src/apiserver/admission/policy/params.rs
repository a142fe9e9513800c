//! The objects that a policy is configured by.

use super::super::Review;
use super::binding::Binding;
use super::definition::Definition;
use raftsman_api::selector::Selector;
use raftsman_api::value::At;
use raftsman_state::{Key, Object, Resource};
use serde_json::Value;
use std::sync::Arc;

/// The parameters with which a policy applies, each for itself; one null if it takes none.
///
/// # Errors
/// They are not there, and must be.
pub(super) fn of(review: &Review<'_>, definition: &Definition, binding: &Binding) -> Result<Vec<Value>, String> {
    let Some((version, kind)) = &definition.params else { return Ok(vec![Value::Null]) };
    let (group, number) = version.split_once('/').unwrap_or(("", version));
    let found = review.known.kinds.by_kind(group, number, kind);
    let found =
        found.ok_or_else(|| format!("failed to find resource referenced by paramKind: '{version}, Kind={kind}'"))?;
    let info = found.info();
    let reference = &binding.params;
    if reference.is_null() {
        return Ok(vec![Value::Null]);
    }
    let namespace = match reference.text("namespace") {
        "" if info.namespaced => review.target.namespace.as_str(),
        namespace => namespace,
    };
    if info.namespaced == namespace.is_empty() {
        return Err(match info.namespaced {
            true => "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".to_owned(),
            false => "paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned(),
        });
    }
    let resource = Resource::new(info.group, info.plural);
    let json = |object: &Arc<Object>| {
        let shown = found.shown(&object.json, object.revision);
        shown.unwrap_or_else(|| serde_json::from_slice(&object.json).unwrap_or_default())
    };
    let all: Vec<Value> = match reference.text("name") {
        "" => {
            let selector = Selector::from_json(reference.at("selector")).unwrap_or_default();
            let selected = |object: &&Arc<Object>| selector.matches(|name| object.meta.label(name));
            let namespace = info.namespaced.then_some(namespace);
            review.known.view.list(&resource, namespace).filter(selected).map(json).collect()
        }
        name => review.known.view.get(&Key::new(&resource, namespace, name)).map(json).into_iter().collect(),
    };
    if all.is_empty() && reference.text("parameterNotFoundAction") == "Deny" {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    Ok(all)
}

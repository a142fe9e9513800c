//! Resolves a binding's `paramRef` to parameter objects.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/generic/policy_dispatcher.go`.

use super::super::AdmissionContext;
use super::binding::Binding;
use super::definition::{Definition, ParamKind};
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Object, Resource};
use serde_json::Value;
use std::sync::Arc;

/// The parameter objects, each of which is evaluated separately; a single null if the policy takes none.
///
/// # Errors
/// Required parameters are missing.
pub(super) fn resolve(
    review: &AdmissionContext<'_>,
    definition: &Definition,
    binding: &Binding,
) -> Result<Vec<Value>, String> {
    let Some(ParamKind { api_version, kind }) = &definition.params else { return Ok(vec![Value::Null]) };
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let strategy = review.context.kinds.by_kind(group, version, kind);
    let strategy = strategy
        .ok_or_else(|| format!("failed to find resource referenced by paramKind: '{api_version}, Kind={kind}'"))?;
    let info = strategy.info();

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
        let converted = strategy.convert_stored(&object.json(), object.revision);
        converted.unwrap_or_else(|| serde_json::from_slice(&object.json()).unwrap_or_default())
    };
    let all: Vec<Value> = match reference.text("name") {
        "" => {
            let selector = Selector::from_json(reference.at("selector")).unwrap_or_default();
            let selected = |object: &&Arc<Object>| selector.matches(|name| object.meta.label(name));
            let namespace = info.namespaced.then_some(namespace);
            review.context.view.list(&resource, namespace).filter(selected).map(json).collect()
        }
        name => review.context.view.get(&Key::new(&resource, namespace, name)).map(json).into_iter().collect(),
    };

    if all.is_empty() && reference.text("parameterNotFoundAction") == "Deny" {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    Ok(all)
}

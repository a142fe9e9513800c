//! Migration from client-side to server-side apply: fields in the last-applied annotation belong to kubectl.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/lastappliedmanager.go`
//! - `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/lastappliedupdater.go`

use super::FieldSet;
use super::compare::compare;
use super::config_fields::config_fields;
use super::scope::Scope;
use crate::kind::Strategy;
use crate::meta_validation;
use raftsman_apimachinery::value::{At, at_mut, ensure, remove};
use serde_json::Value;

/// kubectl's default field manager. Only this manager takes over the fields in the annotation.
pub(super) const KUBECTL_MANAGER: &str = "kubectl";

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn annotation(object: &Value) -> Option<&str> {
    object.at("metadata.annotations").get(ANNOTATION)?.as_str().filter(|text| !text.is_empty())
}

/// Returns the fields that client-side apply set and that have not changed since.
pub(super) fn unchanged_fields(kind: &dyn Strategy, live: &Value) -> FieldSet {
    let applied = annotation(live).and_then(|text| serde_json::from_str::<Value>(text).ok());
    // Another API version may name its fields differently.
    let Some(applied) = applied.filter(|applied| applied.text("apiVersion") == kind.info().api_version()) else {
        return FieldSet::default();
    };
    let scope = Scope::new(kind, "");
    let difference = compare(scope, &applied, live);
    let mut fields = config_fields(scope, &applied);
    fields.subtract(&difference.set);
    fields.subtract(&difference.removed);
    fields
}

/// Updates the annotation, if present, so that a user can switch back to client-side apply.
pub(super) fn update_annotation(object: &mut Value, config: &Value) {
    if annotation(object).is_none() {
        return;
    }

    let mut applied = config.clone();
    remove(&mut applied, "metadata.managedFields");
    if let Some(annotations) = at_mut(&mut applied, "metadata.annotations").and_then(Value::as_object_mut) {
        annotations.remove(ANNOTATION);
    }

    let Some(annotations) = ensure(object, "metadata.annotations") else {
        return;
    };
    annotations.insert(ANNOTATION.to_owned(), format!("{applied}\n").into());

    // Drop an oversized annotation rather than have the object rejected.
    if !meta_validation::validate_annotations(object.at("metadata.annotations"), "").is_empty()
        && let Some(annotations) = ensure(object, "metadata.annotations")
    {
        annotations.remove(ANNOTATION);
    }
}

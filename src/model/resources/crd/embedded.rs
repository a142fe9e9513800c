//! Validation of an `x-kubernetes-embedded-resource`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta/validation.go`.

use crate::meta_validation;
use raftsman_apimachinery::bounds::child_path;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) fn validate(resource: &Value, path: &str) -> Vec<Cause> {
    let mut causes = validate_type_field(resource, "apiVersion", path, group_version_errors);
    causes.extend(validate_type_field(resource, "kind", path, |kind| format::dns_1035_label(&kind.to_lowercase())));
    causes.extend(meta_validation::validate_embedded(resource.at("metadata"), &child_path(path, "metadata")));

    causes
}

fn validate_type_field(resource: &Value, name: &str, path: &str, check: fn(&str) -> Vec<String>) -> Vec<Cause> {
    let field = child_path(path, name);

    match resource.get(name) {
        None => vec![Cause::required(field, "")],
        Some(Value::String(text)) if text.is_empty() => vec![Cause::invalid(field, "", "must not be empty")],
        Some(Value::String(text)) => invalid_each(&field, text, check(text)),
        Some(other) => vec![Cause::invalid(field, other.clone(), "must be a string")],
    }
}

fn group_version_errors(api_version: &str) -> Vec<String> {
    let is_malformed = api_version.matches('/').count() > 1;
    is_malformed.then(|| format!("unexpected GroupVersion string: {api_version}")).into_iter().collect()
}

//! Validation of a version's schema. Each step relies on the one before it: structure, defaults, then rules.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`.

use super::keywords::{self, KeywordReport};
use super::structure;
use crate::crd::{Structural, validate_defaults, validate_rules};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const MAX_CAUSES: usize = 50;
pub(super) const EMBEDDED_RESOURCE: &str = "x-kubernetes-embedded-resource";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const LIST_MAP_KEYS: &str = "x-kubernetes-list-map-keys";
pub(super) const LIST_TYPE: &str = "x-kubernetes-list-type";
pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";
pub(super) const VALIDATIONS: &str = "x-kubernetes-validations";

/// With the status subresource, the status is validated on its own. So the root may have only keywords that do not span fields.
const ROOT_KEYWORDS_WITH_STATUS: &[&str] = &[
    "description",
    "example",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "externalDocs",
    "format",
    "items",
    "maxItems",
    "maxLength",
    "maximum",
    "minItems",
    "minLength",
    "minimum",
    "multipleOf",
    "pattern",
    "properties",
    "required",
    "title",
    "type",
    "uniqueItems",
    PRESERVE_UNKNOWN_FIELDS,
    VALIDATIONS,
];

/// Validates the root schema of a version.
pub fn validate_root(schema: &Value, path: &str, has_status: bool) -> Vec<Cause> {
    let mut causes = Vec::new();
    if has_status {
        causes.extend(validate_root_with_status(schema, path));
    }
    if schema.flag("nullable") {
        causes.push(Cause::forbidden(format!("{path}.nullable"), "nullable cannot be true at the root"));
    }

    let KeywordReport { causes: keyword_causes, unsupported } = keywords::validate(schema, path);
    if unsupported.is_none() {
        causes.extend(first_failed_step(schema, path, &keyword_causes));
    }
    causes.extend(keyword_causes);

    if let Some(keyword) = unsupported.filter(|_| causes.is_empty()) {
        causes.push(Cause::invalid(path, "", format!("{keyword} is not supported")));
    }
    causes.truncate(MAX_CAUSES);
    causes
}

fn first_failed_step(schema: &Value, path: &str, keyword_causes: &[Cause]) -> Vec<Cause> {
    let causes = structure::validate(schema, path);
    if !causes.is_empty() {
        return causes;
    }

    let structural = Structural::for_validation(schema);
    let causes = validate_defaults(&structural, path);
    if !causes.is_empty() {
        return causes;
    }

    validate_rules(&structural, path, keyword_causes)
}

fn validate_root_with_status(schema: &Value, path: &str) -> Option<Cause> {
    let condition = "at the root of the schema if the status subresource is enabled";

    let kind = schema.text("type");
    if !matches!(kind, "" | "object") {
        return Some(Cause::invalid(
            format!("{path}.type"),
            kind,
            format!("only \"object\" is allowed as the type {condition}"),
        ));
    }

    let keyword = schema.as_object()?.keys().find(|keyword| !ROOT_KEYWORDS_WITH_STATUS.contains(&keyword.as_str()))?;
    Some(Cause::invalid(path, keyword.as_str(), format!("is not allowed {condition}")))
}

/// Requires the schema's type to be `kind`. `reason` completes the message.
pub(super) fn require_type(schema: &Value, path: &str, kind: &str, reason: &str) -> Option<Cause> {
    let field = format!("{path}.type");
    let detail = format!("must be {kind} {reason}");

    match schema.text("type") {
        "" => Some(Cause::required(field, &detail)),
        other if other != kind => Some(Cause::invalid(field, other, detail)),
        _ => None,
    }
}

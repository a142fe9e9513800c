//! Structural schema validation: every field has its type specified exactly once.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/validation.go`.

use super::junctors;
use super::schema::{EMBEDDED_RESOURCE, INT_OR_STRING, MAX_CAUSES, PRESERVE_UNKNOWN_FIELDS, require_type};
use super::subschemas::{CHILDREN, subschemas};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) fn validate(root: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();

    let kind = root.text("type");
    if !matches!(kind, "" | "object") {
        causes.push(Cause::invalid(format!("{path}.type"), kind, "must be object at the root"));
    }
    if root.has("additionalProperties") {
        causes.push(Cause::forbidden(format!("{path}.additionalProperties"), "must not be used at the root"));
    }
    if !restricts_only_names(root.at("properties.metadata")) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        causes.push(Cause::forbidden(format!("{path}.properties[metadata]"), detail));
    }

    validate_resource_fields(root, path, &mut causes);
    junctors::validate_completeness(root, path, &mut causes);
    validate_node(root, path, "at the root", &mut causes);

    causes
}

fn restricts_only_names(metadata: &Value) -> bool {
    let mut keywords = metadata.as_object().into_iter().flatten();
    let mut fields = metadata.map("properties").into_iter().flatten();

    keywords.all(|(keyword, _)| matches!(keyword.as_str(), "type" | "default" | "properties"))
        && fields.all(|(name, _)| matches!(name.as_str(), "name" | "generateName"))
}

/// `position` completes the message for a missing type.
fn validate_node(schema: &Value, path: &str, position: &str, causes: &mut Vec<Cause>) {
    if causes.len() >= MAX_CAUSES {
        return;
    }

    if schema.flag(EMBEDDED_RESOURCE) {
        validate_embedded(schema, path, causes);
    } else if !schema.has("type") && !schema.flag(INT_OR_STRING) && !schema.flag(PRESERVE_UNKNOWN_FIELDS) {
        causes.push(Cause::required(format!("{path}.type"), &format!("must not be empty {position}")));
    }
    if schema.text("type") == "array" && !schema.at("items").is_object() {
        causes.push(Cause::required(format!("{path}.items"), "must be specified"));
    }

    for extension in [PRESERVE_UNKNOWN_FIELDS, EMBEDDED_RESOURCE] {
        if schema.flag(INT_OR_STRING) && schema.flag(extension) {
            let detail = format!("must be false if {INT_OR_STRING} is true");
            causes.push(Cause::invalid(format!("{path}.{extension}"), true, detail));
        }
    }

    junctors::validate_value_validations(schema, path, causes);

    for child in subschemas(schema, path, CHILDREN) {
        let position =
            if child.keyword == "items" { "for specified array items" } else { "for specified object fields" };
        validate_node(child.schema, &child.path, position, causes);
    }
}

fn validate_embedded(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    causes.extend(require_type(schema, path, "object", &format!("if {EMBEDDED_RESOURCE} is true")));

    if schema.has("additionalProperties") {
        let detail = format!("must not be used if {EMBEDDED_RESOURCE} is set");
        causes.push(Cause::forbidden(format!("{path}.additionalProperties"), detail));
    }
    if !schema.flag(PRESERVE_UNKNOWN_FIELDS) && !schema.has("properties") {
        let detail = format!("must not be empty if {EMBEDDED_RESOURCE} is true without {PRESERVE_UNKNOWN_FIELDS}");
        causes.push(Cause::required(format!("{path}.properties"), &detail));
    }

    validate_resource_fields(schema, path, causes);
}

/// Checks that `apiVersion`, `kind` and `metadata` have their standard types.
fn validate_resource_fields(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (name, kind) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        if let Some(field) = schema.at("properties").get(name).filter(|field| field.text("type") != kind) {
            let type_path = format!("{path}.properties[{name}].type");
            causes.push(Cause::invalid(type_path, field.text("type"), format!("must be {kind}")));
        }
    }
}

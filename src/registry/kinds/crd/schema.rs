//! Structural schema validation: every field must have its type specified exactly once.

use super::{junctors, lists};
use crate::crd::{Structural, validate_default, validate_rules};
use raftsman_apimachinery::bounds::truncated;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_cel::Pattern;
use serde_json::Value;

const MAX_CAUSES: usize = 50;
const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];
/// JSON Schema keywords that Kubernetes does not support.
const UNSUPPORTED: &[&str] =
    &["$ref", "$schema", "additionalItems", "definitions", "dependencies", "id", "patternProperties"];
pub(super) const EMBEDDED_RESOURCE: &str = "x-kubernetes-embedded-resource";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";

/// Validates the root schema of a version. With `has_status` the status is validated on its own, so the root may not
/// have junctors, which could span several fields.
pub fn validate_root(schema: &Value, path: &str, has_status: bool) -> Vec<Cause> {
    let mut causes = Vec::new();
    let at = |field: &str| format!("{path}.{field}");
    match schema.text("type") {
        "object" => {}
        "" if schema.flag(PRESERVE_UNKNOWN_FIELDS) => {}
        "" => causes.push(Cause::required(at("type"), "must not be empty at the root")),
        other => causes.push(Cause::invalid(at("type"), other, "must be object at the root")),
    }
    if schema.flag("nullable") {
        causes.push(Cause::forbidden(at("nullable"), "nullable cannot be true at the root"));
    }
    if schema.has("additionalProperties") {
        causes.push(Cause::forbidden(at("additionalProperties"), "must not be used at the root"));
    }
    let metadata_fields = schema.map("properties.metadata.properties").into_iter().flatten();
    if metadata_fields.into_iter().any(|(name, _)| name != "name" && name != "generateName") {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        causes.push(Cause::forbidden(at("properties[metadata]"), detail));
    }
    for junctor in junctors::ALL.into_iter().filter(|junctor| has_status && is_specified(schema.at(junctor))) {
        let detail = "is not allowed at the root of the schema if the status subresource is enabled";
        causes.push(Cause::forbidden(at(junctor), detail));
    }
    validate_resource_fields(schema, path, &mut causes);
    junctors::validate_completeness(schema, path, &mut causes);
    validate_children(schema, path, true, &mut causes);
    if causes.is_empty() {
        causes = validate_rules(&Structural::for_resource(Some(schema)), path);
        causes.extend(validate_rules(&Structural::for_metadata(schema), &at("properties[metadata]")));
    }
    causes.truncate(MAX_CAUSES);
    causes
}

/// Whether a keyword has a value other than its zero value.
pub(super) fn is_specified(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::Bool(true) | Value::Number(_) => true,
    }
}

/// Validates a schema recursively; the caller has checked its `type`. `pruned` is false within embedded metadata.
fn validate_children(schema: &Value, path: &str, pruned: bool, causes: &mut Vec<Cause>) {
    if causes.len() >= MAX_CAUSES {
        return;
    }
    let at = |field: &str| format!("{path}.{field}");
    validate_keywords(schema, path, causes);
    validate_extensions(schema, path, causes);
    junctors::forbid_structure(schema, path, causes);
    for (name, field) in schema.map("properties").into_iter().flatten() {
        let path = format!("{}.properties[{}]", truncated(path), truncated(name));
        validate_type(field, &path, "object fields", causes);
        validate_children(field, &path, pruned && !(name == "metadata" && schema.flag(EMBEDDED_RESOURCE)), causes);
    }
    let entries = schema.at("additionalProperties");
    if is_specified(schema.at("properties")) && !matches!(entries, Value::Null | Value::Bool(true)) {
        let detail = "additionalProperties and properties are mutual exclusive";
        causes.push(Cause::forbidden(at("additionalProperties"), detail));
    }
    if entries.is_object() {
        validate_type(entries, &at("additionalProperties"), "object fields", causes);
        validate_children(entries, &at("additionalProperties"), pruned, causes);
    }
    match schema.at("items") {
        items @ Value::Object(_) => {
            validate_type(items, &at("items"), "array items", causes);
            validate_children(items, &at("items"), pruned, causes);
        }
        Value::Array(_) => causes.push(Cause::forbidden(at("items"), "items must be a schema object and not an array")),
        _ if schema.text("type") == "array" => causes.push(Cause::required(at("items"), "must be specified")),
        _ => {}
    }
    lists::validate(schema, path, causes);
    if schema.has("default") {
        causes.extend(validate_default(&Structural::from_json(schema), pruned).into_iter().map(|cause| Cause {
            field: if cause.field.is_empty() { at("default") } else { at(&format!("default.{}", cause.field)) },
            ..cause
        }));
    }
}

/// Checks that apply to every schema, also inside junctors.
pub(super) fn validate_keywords(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    for keyword in UNSUPPORTED.iter().filter(|keyword| is_specified(schema.at(keyword))) {
        causes.push(Cause::forbidden(at(keyword), format!("{keyword} is not supported")));
    }
    if schema.flag("uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        causes.push(Cause::forbidden(at("uniqueItems"), detail));
    }
    if *schema.at(PRESERVE_UNKNOWN_FIELDS) == false {
        causes.push(Cause::invalid(at(PRESERVE_UNKNOWN_FIELDS), false, "must be true or undefined"));
    }
    if let Some(pattern) = schema.at("pattern").as_str()
        && let Err(error) = Pattern::for_schema(pattern)
    {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        causes.push(Cause::invalid(at("pattern"), pattern, detail));
    }
}

fn validate_extensions(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    for other in [PRESERVE_UNKNOWN_FIELDS, EMBEDDED_RESOURCE]
        .into_iter()
        .filter(|other| schema.flag(INT_OR_STRING) && schema.flag(other))
    {
        causes.push(Cause::invalid(at(other), true, format!("must be false if {INT_OR_STRING} is true")));
    }
    if let Some(kind) = schema.at(MAP_TYPE).as_str() {
        require_type(schema, path, "object", &format!("if {MAP_TYPE} is specified"), causes);
        if !matches!(kind, "atomic" | "granular") {
            causes.push(Cause::not_supported(at(MAP_TYPE), kind, &["atomic", "granular"]));
        }
    }
    if !schema.flag(EMBEDDED_RESOURCE) {
        return;
    }
    require_type(schema, path, "object", &format!("if {EMBEDDED_RESOURCE} is true"), causes);
    if schema.has("additionalProperties") {
        causes.push(Cause::forbidden(
            at("additionalProperties"),
            format!("must not be used if {EMBEDDED_RESOURCE} is set"),
        ));
    }
    if !schema.flag(PRESERVE_UNKNOWN_FIELDS) && !is_specified(schema.at("properties")) {
        let detail = format!("must not be empty if {EMBEDDED_RESOURCE} is true without {PRESERVE_UNKNOWN_FIELDS}");
        causes.push(Cause::required(at("properties"), &detail));
    }
    validate_resource_fields(schema, path, causes);
}

/// Checks that `apiVersion`, `kind` and `metadata` have their standard types.
fn validate_resource_fields(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (name, kind) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        if let Some(field) = schema.at("properties").get(name).filter(|field| field.text("type") != kind) {
            let at = format!("{path}.properties[{name}].type");
            causes.push(Cause::invalid(at, field.text("type"), format!("must be {kind}")));
        }
    }
}

/// Requires the schema's type to be `kind`. `reason` completes the message.
pub(super) fn require_type(schema: &Value, path: &str, kind: &str, reason: &str, causes: &mut Vec<Cause>) {
    let (field, detail) = (format!("{path}.type"), format!("must be {kind} {reason}"));
    match schema.text("type") {
        "" => causes.push(Cause::required(field, &detail)),
        other if other != kind => causes.push(Cause::invalid(field, other, detail)),
        _ => {}
    }
}

/// Checks that the schema specifies a supported type.
fn validate_type(schema: &Value, path: &str, position: &str, causes: &mut Vec<Cause>) {
    let field = format!("{path}.type");
    match schema.text("type") {
        "" if schema.flag(INT_OR_STRING) || schema.flag(PRESERVE_UNKNOWN_FIELDS) => {}
        "" => causes.push(Cause::required(field, &format!("must not be empty for specified {position}"))),
        other if !TYPES.contains(&other) => causes.push(Cause::not_supported(field, other, TYPES)),
        _ => {}
    }
}

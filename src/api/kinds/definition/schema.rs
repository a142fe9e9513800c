//! What makes a schema structural: the type of everything is said, and said once.

use super::{junctors, lists};
use crate::bounds::truncated;
use crate::cel::Pattern;
use crate::custom::{Structural, default_faults, rule_faults};
use crate::status::Cause;
use crate::value::At;
use serde_json::Value;

/// Most faults that are told.
const TOLD_MOST: usize = 50;
const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];
/// What JSON Schema has and Kubernetes has not.
const UNSUPPORTED: &[&str] =
    &["$ref", "$schema", "additionalItems", "definitions", "dependencies", "id", "patternProperties"];
pub(super) const EMBEDDED: &str = "x-kubernetes-embedded-resource";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// A whole object's schema. `has_status`: its status is judged by itself, so nothing at the root may speak of several fields.
pub fn root(schema: &Value, path: &str, has_status: bool) -> Vec<Cause> {
    let mut causes = Vec::new();
    let at = |field: &str| format!("{path}.{field}");
    match schema.text("type") {
        "object" => {}
        "" if schema.flag(PRESERVE) => {}
        "" => causes.push(Cause::required(at("type"), "must not be empty at the root")),
        other => causes.push(Cause::invalid(at("type"), other, "must be object at the root")),
    }
    if schema.flag("nullable") {
        causes.push(Cause::forbidden(at("nullable"), "nullable cannot be true at the root"));
    }
    if schema.has("additionalProperties") {
        causes.push(Cause::forbidden(at("additionalProperties"), "must not be used at the root"));
    }
    let of_metadata = schema.map("properties.metadata.properties").into_iter().flatten();
    if of_metadata.into_iter().any(|(name, _)| name != "name" && name != "generateName") {
        let why = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        causes.push(Cause::forbidden(at("properties[metadata]"), why));
    }
    for junctor in junctors::ALL.into_iter().filter(|junctor| has_status && is_said(schema.at(junctor))) {
        let why = "is not allowed at the root of the schema if the status subresource is enabled";
        causes.push(Cause::forbidden(at(junctor), why));
    }
    whole_object(schema, path, &mut causes);
    junctors::name_known_fields(schema, path, &mut causes);
    below(schema, path, true, &mut causes);
    if causes.is_empty() {
        causes = rule_faults(&Structural::of_objects(Some(schema)), path);
        causes.extend(rule_faults(&Structural::of_names(schema), &at("properties[metadata]")));
    }
    causes.truncate(TOLD_MOST);
    causes
}

/// A keyword has a value that says something.
pub(super) fn is_said(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
        Value::Bool(true) | Value::Number(_) => true,
    }
}

/// What stands within a schema, whose own type its holder has looked at. `pruned`: it is no part of some metadata.
fn below(schema: &Value, path: &str, pruned: bool, causes: &mut Vec<Cause>) {
    if causes.len() >= TOLD_MOST {
        return;
    }
    let at = |field: &str| format!("{path}.{field}");
    keywords(schema, path, causes);
    extensions(schema, path, causes);
    junctors::only_validate(schema, path, causes);
    for (name, field) in schema.map("properties").into_iter().flatten() {
        let path = format!("{}.properties[{}]", truncated(path), truncated(name));
        typed(field, &path, "object fields", causes);
        below(field, &path, pruned && !(name == "metadata" && schema.flag(EMBEDDED)), causes);
    }
    let entries = schema.at("additionalProperties");
    if is_said(schema.at("properties")) && !matches!(entries, Value::Null | Value::Bool(true)) {
        let why = "additionalProperties and properties are mutual exclusive";
        causes.push(Cause::forbidden(at("additionalProperties"), why));
    }
    if entries.is_object() {
        typed(entries, &at("additionalProperties"), "object fields", causes);
        below(entries, &at("additionalProperties"), pruned, causes);
    }
    match schema.at("items") {
        items @ Value::Object(_) => {
            typed(items, &at("items"), "array items", causes);
            below(items, &at("items"), pruned, causes);
        }
        Value::Array(_) => causes.push(Cause::forbidden(at("items"), "items must be a schema object and not an array")),
        _ if schema.text("type") == "array" => causes.push(Cause::required(at("items"), "must be specified")),
        _ => {}
    }
    lists::validate(schema, path, causes);
    if schema.has("default") {
        causes.extend(default_faults(&Structural::read(schema), pruned).into_iter().map(|fault| Cause {
            field: if fault.field.is_empty() { at("default") } else { at(&format!("default.{}", fault.field)) },
            ..fault
        }));
    }
}

/// What holds wherever a schema stands, in a junctor too.
pub(super) fn keywords(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    for keyword in UNSUPPORTED.iter().filter(|keyword| is_said(schema.at(keyword))) {
        causes.push(Cause::forbidden(at(keyword), format!("{keyword} is not supported")));
    }
    if schema.flag("uniqueItems") {
        let why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        causes.push(Cause::forbidden(at("uniqueItems"), why));
    }
    if *schema.at(PRESERVE) == false {
        causes.push(Cause::invalid(at(PRESERVE), false, "must be true or undefined"));
    }
    if let Some(pattern) = schema.at("pattern").as_str()
        && let Err(error) = Pattern::of_schema(pattern)
    {
        let why = format!("must be a valid regular expression, but isn't: {error}");
        causes.push(Cause::invalid(at("pattern"), pattern, why));
    }
}

fn extensions(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    for other in [PRESERVE, EMBEDDED].into_iter().filter(|other| schema.flag(INT_OR_STRING) && schema.flag(other)) {
        causes.push(Cause::invalid(at(other), true, format!("must be false if {INT_OR_STRING} is true")));
    }
    if let Some(kind) = schema.at(MAP_TYPE).as_str() {
        must_be(schema, path, "object", &format!("if {MAP_TYPE} is specified"), causes);
        if !matches!(kind, "atomic" | "granular") {
            causes.push(Cause::not_supported(at(MAP_TYPE), kind, &["atomic", "granular"]));
        }
    }
    if !schema.flag(EMBEDDED) {
        return;
    }
    must_be(schema, path, "object", &format!("if {EMBEDDED} is true"), causes);
    if schema.has("additionalProperties") {
        causes.push(Cause::forbidden(at("additionalProperties"), format!("must not be used if {EMBEDDED} is set")));
    }
    if !schema.flag(PRESERVE) && !is_said(schema.at("properties")) {
        let why = format!("must not be empty if {EMBEDDED} is true without {PRESERVE}");
        causes.push(Cause::required(at("properties"), &why));
    }
    whole_object(schema, path, causes);
}

/// The fields that every whole object has keep their types.
fn whole_object(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (name, kind) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        if let Some(field) = schema.at("properties").get(name).filter(|field| field.text("type") != kind) {
            let at = format!("{path}.properties[{name}].type");
            causes.push(Cause::invalid(at, field.text("type"), format!("must be {kind}")));
        }
    }
}

/// Its type is this one, for a reason.
pub(super) fn must_be(schema: &Value, path: &str, kind: &str, reason: &str, causes: &mut Vec<Cause>) {
    let (field, why) = (format!("{path}.type"), format!("must be {kind} {reason}"));
    match schema.text("type") {
        "" => causes.push(Cause::required(field, &why)),
        other if other != kind => causes.push(Cause::invalid(field, other, why)),
        _ => {}
    }
}

/// Its type is said.
fn typed(schema: &Value, path: &str, of: &str, causes: &mut Vec<Cause>) {
    let field = format!("{path}.type");
    match schema.text("type") {
        "" if schema.flag(INT_OR_STRING) || schema.flag(PRESERVE) => {}
        "" => causes.push(Cause::required(field, &format!("must not be empty for specified {of}"))),
        other if !TYPES.contains(&other) => causes.push(Cause::not_supported(field, other, TYPES)),
        _ => {}
    }
}

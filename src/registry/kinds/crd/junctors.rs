//! Logical junctors (`allOf`, `anyOf`, `oneOf`, `not`): in a structural schema they may validate values but not define
//! structure.

use super::lists::{LIST_MAP_KEYS, LIST_TYPE};
use super::schema::{
    EMBEDDED_RESOURCE, INT_OR_STRING, MAP_TYPE, PRESERVE_UNKNOWN_FIELDS, is_specified, validate_keywords,
};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

pub const ALL: [&str; 4] = ["allOf", "anyOf", "oneOf", "not"];

/// Keywords that are forbidden inside a junctor, each with the required state that the message names.
const STRUCTURAL_KEYWORDS: &[(&str, &str)] = &[
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    (PRESERVE_UNKNOWN_FIELDS, "false"),
    (EMBEDDED_RESOURCE, "false"),
    (INT_OR_STRING, "false"),
    (LIST_MAP_KEYS, "empty"),
    (LIST_TYPE, "undefined"),
    (MAP_TYPE, "undefined"),
    ("x-kubernetes-validations", "empty"),
];

/// Returns the subschemas of a schema's junctors, with their paths.
fn subschemas<'a>(schema: &'a Value, path: &str) -> Vec<(&'a Value, String)> {
    let mut found = Vec::new();
    for junctor in ALL {
        match schema.at(junctor) {
            // The form that generators emit for an int-or-string field.
            types @ Value::Array(_) if *types == json!([{ "type": "integer" }, { "type": "string" }]) => {}
            Value::Array(all) => {
                found.extend(
                    all.iter().enumerate().map(|(at, subschema)| (subschema, format!("{path}.{junctor}[{at}]"))),
                );
            }
            subschema @ Value::Object(_) => found.push((subschema, format!("{path}.{junctor}"))),
            _ => {}
        }
    }
    found
}

/// Checks that a schema's junctors contain only value validations.
pub fn forbid_structure(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (inner, path) in subschemas(schema, path) {
        validate_nested(inner, &path, causes);
    }
}

fn validate_nested(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    validate_keywords(schema, path, causes);
    for (keyword, required) in STRUCTURAL_KEYWORDS.iter().filter(|(keyword, _)| is_specified(schema.at(keyword))) {
        causes.push(Cause::forbidden(format!("{path}.{keyword}"), format!("must be {required} to be structural")));
    }
    for (name, field) in schema.map("properties").into_iter().flatten() {
        validate_nested(field, &format!("{path}.properties[{name}]"), causes);
    }
    if schema.at("items").is_object() {
        validate_nested(schema.at("items"), &format!("{path}.items"), causes);
    }
    forbid_structure(schema, path, causes);
}

/// Checks that the root's junctors mention only fields that the schema defines. Upstream checks this only at the root.
pub fn validate_completeness(root: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (inner, at) in subschemas(root, path) {
        validate_fields_defined(root, path, inner, &at, causes);
    }
}

fn validate_fields_defined(schema: &Value, path: &str, nested: &Value, at: &str, causes: &mut Vec<Cause>) {
    for (name, inner) in nested.map("properties").into_iter().flatten() {
        let (path, at) = (format!("{path}.properties[{name}]"), format!("{at}.properties[{name}]"));
        match schema.at("properties").get(name).or(schema.get("additionalProperties")) {
            Some(field) => validate_fields_defined(field, &path, inner, &at, causes),
            None => causes.push(Cause::required(path, &format!("because it is defined in {at}"))),
        }
    }
    for (inner, at) in subschemas(nested, at) {
        validate_fields_defined(schema, path, inner, &at, causes);
    }
}

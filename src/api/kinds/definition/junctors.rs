//! `allOf`, `anyOf`, `oneOf` and `not`: they may validate values, and say nothing of their structure.

use super::lists::{KEYS, LIST_TYPE};
use super::schema::{EMBEDDED, INT_OR_STRING, MAP_TYPE, PRESERVE, is_said, keywords};
use crate::status::Cause;
use crate::value::At;
use serde_json::{Value, json};

pub const ALL: [&str; 4] = ["allOf", "anyOf", "oneOf", "not"];

/// What may not stand in a junctor, and what it must be there.
const OF_STRUCTURE: &[(&str, &str)] = &[
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    (PRESERVE, "false"),
    (EMBEDDED, "false"),
    (INT_OR_STRING, "false"),
    (KEYS, "empty"),
    (LIST_TYPE, "undefined"),
    (MAP_TYPE, "undefined"),
    ("x-kubernetes-validations", "empty"),
];

/// The schemas in the junctors of a schema, with their paths.
fn alternatives<'a>(schema: &'a Value, path: &str) -> Vec<(&'a Value, String)> {
    let mut found = Vec::new();
    for junctor in ALL {
        match schema.at(junctor) {
            // How generators spell a field that takes an integer or a string.
            both @ Value::Array(_) if *both == json!([{ "type": "integer" }, { "type": "string" }]) => {}
            Value::Array(all) => {
                found.extend(all.iter().enumerate().map(|(at, one)| (one, format!("{path}.{junctor}[{at}]"))));
            }
            one @ Value::Object(_) => found.push((one, format!("{path}.{junctor}"))),
            _ => {}
        }
    }
    found
}

/// The junctors of a schema only validate.
pub fn only_validate(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (inner, path) in alternatives(schema, path) {
        nested(inner, &path, causes);
    }
}

fn nested(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    keywords(schema, path, causes);
    for (keyword, must) in OF_STRUCTURE.iter().filter(|(keyword, _)| is_said(schema.at(keyword))) {
        causes.push(Cause::forbidden(format!("{path}.{keyword}"), format!("must be {must} to be structural")));
    }
    for (name, field) in schema.map("properties").into_iter().flatten() {
        nested(field, &format!("{path}.properties[{name}]"), causes);
    }
    if schema.at("items").is_object() {
        nested(schema.at("items"), &format!("{path}.items"), causes);
    }
    only_validate(schema, path, causes);
}

/// The junctors at the root speak of fields that the schema has. Upstream asks this of no others.
pub fn name_known_fields(root: &Value, path: &str, causes: &mut Vec<Cause>) {
    for (inner, at) in alternatives(root, path) {
        known(root, path, inner, &at, causes);
    }
}

fn known(schema: &Value, path: &str, nested: &Value, at: &str, causes: &mut Vec<Cause>) {
    for (name, inner) in nested.map("properties").into_iter().flatten() {
        let (path, at) = (format!("{path}.properties[{name}]"), format!("{at}.properties[{name}]"));
        match schema.at("properties").get(name).or(schema.get("additionalProperties")) {
            Some(field) => known(field, &path, inner, &at, causes),
            None => causes.push(Cause::required(path, &format!("because it is defined in {at}"))),
        }
    }
    for (inner, at) in alternatives(nested, at) {
        known(schema, path, inner, &at, causes);
    }
}

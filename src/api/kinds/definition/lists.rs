//! Lists whose items are told apart: `x-kubernetes-list-type` and the keys of a map-like list.

use super::schema::{MAP_TYPE, must_be};
use crate::status::Cause;
use crate::value::At;
use serde_json::Value;
use std::collections::HashSet;

pub const LIST_TYPE: &str = "x-kubernetes-list-type";
pub const KEYS: &str = "x-kubernetes-list-map-keys";

pub fn validate(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    let (kind, items) = (schema.at(LIST_TYPE).as_str(), schema.at("items"));
    if kind != Some("map") && !schema.list(KEYS).is_empty() {
        causes.push(Cause::required(at(LIST_TYPE), &format!("must be map if {KEYS} is non-empty")));
    }
    let Some(kind) = kind else { return };
    must_be(schema, path, "array", &format!("if {LIST_TYPE} is specified"), causes);
    match kind {
        "atomic" => return,
        "set" => {
            let loose = match items.text("type") {
                "object" if items.text(MAP_TYPE) != "atomic" => Some(MAP_TYPE),
                "array" if !matches!(items.text(LIST_TYPE), "" | "atomic") => Some(LIST_TYPE),
                _ => None,
            };
            let why = format!("must be atomic as item of a list with {LIST_TYPE}=set");
            causes
                .extend(loose.map(|field| Cause::invalid(at(&format!("items.{field}")), items.at(field).clone(), why)));
        }
        "map" => keys(schema, path, causes),
        other => causes.push(Cause::not_supported(at(LIST_TYPE), other, &["atomic", "map", "set"])),
    }
    if items.flag("nullable") {
        causes.push(Cause::forbidden(at("items.nullable"), format!("cannot be nullable when {LIST_TYPE} is {kind}")));
    }
}

fn keys(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let (field, keys, items) = (format!("{path}.{KEYS}"), schema.list(KEYS), schema.at("items"));
    if keys.is_empty() {
        causes.push(Cause::required(&field, &format!("must not be empty if {LIST_TYPE} is map")));
    }
    let mut seen = HashSet::new();
    for key in keys {
        let name = key.as_str().unwrap_or_default();
        if !seen.insert(name) {
            return causes.push(Cause::invalid(field, keys.to_vec(), "must not contain duplicate entries"));
        }
        let Some(named) = items.at("properties").get(name) else {
            return causes.push(Cause::invalid(field, keys.to_vec(), "entries must all be names of item properties"));
        };
        let at = |field: &str| format!("{path}.items.properties[{name}].{field}");
        if let kind @ ("object" | "array") = named.text("type") {
            let why = format!("must be a scalar type if parent array's {LIST_TYPE} is map");
            causes.push(Cause::invalid(at("type"), kind, why));
        }
        if !named.has("default") && !items.list("required").contains(key) {
            let why = format!("this property is in {KEYS}, so it must have a default or be a required property");
            causes.push(Cause::required(at("default"), &why));
        }
        if named.flag("nullable") {
            let why = format!("this property is in {KEYS}, so it cannot be nullable");
            causes.push(Cause::forbidden(at("nullable"), why));
        }
    }
}

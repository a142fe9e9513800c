//! Validation of `x-kubernetes-list-type` and `x-kubernetes-list-map-keys`.

use super::schema::{MAP_TYPE, require_type};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

pub const LIST_TYPE: &str = "x-kubernetes-list-type";
pub const LIST_MAP_KEYS: &str = "x-kubernetes-list-map-keys";

pub fn validate(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    let (kind, items) = (schema.at(LIST_TYPE).as_str(), schema.at("items"));
    if kind != Some("map") && !schema.list(LIST_MAP_KEYS).is_empty() {
        causes.push(Cause::required(at(LIST_TYPE), &format!("must be map if {LIST_MAP_KEYS} is non-empty")));
    }
    let Some(kind) = kind else { return };
    require_type(schema, path, "array", &format!("if {LIST_TYPE} is specified"), causes);
    match kind {
        "atomic" => return,
        "set" => {
            let non_atomic = match items.text("type") {
                "object" if items.text(MAP_TYPE) != "atomic" => Some(MAP_TYPE),
                "array" if !matches!(items.text(LIST_TYPE), "" | "atomic") => Some(LIST_TYPE),
                _ => None,
            };
            let detail = format!("must be atomic as item of a list with {LIST_TYPE}=set");
            causes.extend(
                non_atomic.map(|field| Cause::invalid(at(&format!("items.{field}")), items.at(field).clone(), detail)),
            );
        }
        "map" => validate_map_keys(schema, path, causes),
        other => causes.push(Cause::not_supported(at(LIST_TYPE), other, &["atomic", "map", "set"])),
    }
    if items.flag("nullable") {
        causes.push(Cause::forbidden(at("items.nullable"), format!("cannot be nullable when {LIST_TYPE} is {kind}")));
    }
}

fn validate_map_keys(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let (field, keys, items) = (format!("{path}.{LIST_MAP_KEYS}"), schema.list(LIST_MAP_KEYS), schema.at("items"));
    if keys.is_empty() {
        causes.push(Cause::required(&field, &format!("must not be empty if {LIST_TYPE} is map")));
    }
    let mut seen = HashSet::new();
    for key in keys {
        let name = key.as_str().unwrap_or_default();
        if !seen.insert(name) {
            return causes.push(Cause::invalid(field, keys.to_vec(), "must not contain duplicate entries"));
        }
        let Some(property) = items.at("properties").get(name) else {
            return causes.push(Cause::invalid(field, keys.to_vec(), "entries must all be names of item properties"));
        };
        let at = |field: &str| format!("{path}.items.properties[{name}].{field}");
        if let kind @ ("object" | "array") = property.text("type") {
            let detail = format!("must be a scalar type if parent array's {LIST_TYPE} is map");
            causes.push(Cause::invalid(at("type"), kind, detail));
        }
        if !property.has("default") && !items.list("required").contains(key) {
            let detail =
                format!("this property is in {LIST_MAP_KEYS}, so it must have a default or be a required property");
            causes.push(Cause::required(at("default"), &detail));
        }
        if property.flag("nullable") {
            let detail = format!("this property is in {LIST_MAP_KEYS}, so it cannot be nullable");
            causes.push(Cause::forbidden(at("nullable"), detail));
        }
    }
}

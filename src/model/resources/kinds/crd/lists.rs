//! Validation of `x-kubernetes-list-type` and `x-kubernetes-list-map-keys`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`.

use super::schema::{LIST_MAP_KEYS, LIST_TYPE, MAP_TYPE, MAX_CAUSES, require_type};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

pub fn validate(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let at = |field: &str| format!("{path}.{field}");
    let kind = schema.at(LIST_TYPE).as_str();
    let items = schema.at("items");

    if kind != Some("map") && !schema.list(LIST_MAP_KEYS).is_empty() {
        causes.push(Cause::required(at(LIST_TYPE), &format!("must be map if {LIST_MAP_KEYS} is non-empty")));
    }

    let Some(kind) = kind else { return };
    causes.extend(require_type(schema, path, "array", &format!("if {LIST_TYPE} is specified")));

    match kind {
        "atomic" => return,
        "set" if schema.text("type") != "array" => {}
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
        other => return causes.push(Cause::not_supported(at(LIST_TYPE), other, &["atomic", "map", "set"])),
    }

    if items.flag("nullable") {
        causes.push(Cause::forbidden(at("items.nullable"), format!("cannot be nullable when {LIST_TYPE} is {kind}")));
    }
}

fn validate_map_keys(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let field = format!("{path}.{LIST_MAP_KEYS}");
    let keys = schema.list(LIST_MAP_KEYS);
    let items = schema.at("items");
    if keys.is_empty() {
        causes.push(Cause::required(&field, &format!("must not be empty if {LIST_TYPE} is map")));
    }

    if !items.is_object() {
        let detail = format!("must have a single schema if {LIST_TYPE} is map");
        return causes.push(Cause::required(format!("{path}.items"), &detail));
    }
    let has_object_items = items.text("type") == "object";
    if !has_object_items {
        let detail = format!("must be object if parent array's {LIST_TYPE} is map");
        causes.push(Cause::invalid(format!("{path}.items.type"), items.text("type"), detail));
    }

    let mut seen = HashSet::new();
    for key in keys {
        if causes.len() >= MAX_CAUSES {
            return;
        }

        let name = key.as_str().unwrap_or_default();
        if !seen.insert(name) && has_object_items {
            causes.push(Cause::invalid(&field, name, "must not contain duplicate entries"));
        }
        let Some(property) = items.at("properties").get(name) else {
            let detail = "entries must all be names of item properties";
            causes.extend(has_object_items.then(|| Cause::invalid(&field, name, detail)));
            continue;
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

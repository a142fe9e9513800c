//! Logical junctors (`allOf`, `anyOf`, `oneOf`, `not`): in a structural schema they may validate values but not define
//! structure.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/validation.go`
//! - `staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/complete.go`

use super::schema::{
    EMBEDDED_RESOURCE, INT_OR_STRING, LIST_MAP_KEYS, LIST_TYPE, MAP_TYPE, MAX_CAUSES, PRESERVE_UNKNOWN_FIELDS,
    VALIDATIONS,
};
use super::subschemas::{JUNCTORS, subschemas};
use raftsman_apimachinery::bounds::truncated;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use raftsman_cel::Pattern;
use serde_json::{Value, json};

/// Keywords that are forbidden inside a junctor, each with the required state that the message names.
const STRUCTURAL_KEYWORDS: &[(&str, &str)] = &[
    ("type", "empty"),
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
    (VALIDATIONS, "empty"),
];

/// Checks a schema's pattern, and that its junctors contain only value validations.
pub(super) fn validate_value_validations(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    validate_pattern(schema, path, causes);

    // Generators describe an int-or-string field by its two types, in `anyOf` or in the first of `allOf`.
    let int_or_string = json!([{ "type": "integer" }, { "type": "string" }]);
    let exempt: Vec<&Value> = [Some(schema), schema.list("allOf").first()]
        .into_iter()
        .flatten()
        .filter(|holder| *holder.at("anyOf") == int_or_string)
        .flat_map(|holder| holder.list("anyOf"))
        .collect();

    for branch in subschemas(schema, path, JUNCTORS) {
        validate_nested(branch.schema, &branch.path, &exempt, causes);
    }
}

fn validate_nested(schema: &Value, path: &str, exempt: &[&Value], causes: &mut Vec<Cause>) {
    if causes.len() >= MAX_CAUSES || exempt.iter().any(|other| std::ptr::eq(*other, schema)) {
        return;
    }

    validate_pattern(schema, path, causes);

    for (keyword, required) in STRUCTURAL_KEYWORDS.iter().filter(|(keyword, _)| schema.has(keyword)) {
        causes.push(Cause::forbidden(format!("{path}.{keyword}"), format!("must be {required} to be structural")));
    }
    if !matches!(schema.at("additionalProperties"), Value::Null | Value::Bool(false)) {
        causes.push(Cause::forbidden(format!("{path}.additionalProperties"), "must be undefined to be structural"));
    }
    if schema.has("properties.metadata") {
        causes.push(Cause::forbidden(
            format!("{path}.properties[metadata]"),
            "must not be specified in a nested context",
        ));
    }

    let children = subschemas(schema, path, &["properties", "items"]);
    for child in children.into_iter().chain(subschemas(schema, path, JUNCTORS)) {
        validate_nested(child.schema, &child.path, exempt, causes);
    }
}

fn validate_pattern(schema: &Value, path: &str, causes: &mut Vec<Cause>) {
    let Some(pattern) = schema.at("pattern").as_str() else { return };

    let error = match Pattern::for_schema(pattern) {
        Ok(compiled) => compiled.go_error().map(|reason| format!("error parsing regexp: {reason}")),
        Err(error) => Some(error.to_string()),
    };
    if let Some(error) = error {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        causes.push(Cause::invalid(format!("{path}.pattern"), pattern, detail));
    }
}

/// Checks that the root's junctors mention only fields that the schema defines. Upstream checks this only at the root.
pub(super) fn validate_completeness(root: &Value, path: &str, causes: &mut Vec<Cause>) {
    for branch in subschemas(root, path, JUNCTORS) {
        validate_defined(root, path, branch.schema, &branch.path, causes);
    }
}

fn validate_defined(schema: &Value, path: &str, nested: &Value, nested_path: &str, causes: &mut Vec<Cause>) {
    for child in subschemas(nested, nested_path, &["properties", "items"]) {
        let (definition, definition_path) = match child.keyword {
            "items" => (schema.get("items"), format!("{}.items", truncated(path))),
            _ => (
                schema.at("properties").get(child.name),
                format!("{}.properties[{}]", truncated(path), truncated(child.name)),
            ),
        };

        match definition {
            Some(definition) => validate_defined(definition, &definition_path, child.schema, &child.path, causes),
            None => causes.push(Cause::required(definition_path, &format!("because it is defined in {}", child.path))),
        }
    }

    for branch in subschemas(nested, nested_path, JUNCTORS) {
        validate_defined(schema, path, branch.schema, &branch.path, causes);
    }
}

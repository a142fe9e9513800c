//! Schema validation of an apply configuration before it is merged.

use super::fields::format_element;
use super::schema_node::{ExpectedType, Granularity, Items, ListKeys, SchemaNode};
use crate::kind::Strategy;
use raftsman_apimachinery::bounds::truncated;
use serde_json::{Map, Value};

const MAX_ERRORS: usize = 100;

struct SchemaError {
    text: String,
    /// Whether `text` starts with a field path.
    has_path: bool,
}

impl SchemaError {
    fn new(message: String) -> Self {
        Self { text: message, has_path: false }
    }
}

/// Reports unknown fields, wrong types and duplicate list keys, each with its path and in upstream's wording.
pub fn validate_config(kind: &dyn Strategy, config: &Value) -> Vec<String> {
    validate_value(SchemaNode::root(kind), config).into_iter().take(MAX_ERRORS).map(|error| error.text).collect()
}

fn prefix_path(step: &str, mut errors: Vec<SchemaError>) -> Vec<SchemaError> {
    errors.truncate(MAX_ERRORS);
    let step = truncated(step);
    for error in &mut errors {
        // A colon separates the path from the message.
        let colon = if error.has_path { "" } else { ": " };
        *error = SchemaError { text: format!("{step}{colon}{}", truncated(&error.text)), has_path: true };
    }
    errors
}

fn validate_value(node: SchemaNode<'_>, value: &Value) -> Vec<SchemaError> {
    let type_error = |expected: &str| vec![SchemaError::new(format!("expected {expected}, got {value}"))];
    match (node.expected_type(), value) {
        (_, Value::Null) | (ExpectedType::Any, _) => Vec::new(),
        (ExpectedType::Map, Value::Object(map)) => validate_fields(node, map),
        (ExpectedType::Map, _) => type_error("map"),
        (ExpectedType::List, Value::Array(list)) => match node.granularity(value) {
            Granularity::Items(keys) => validate_items(node.item(), keys, list),
            _ => validate_each(list, |at, _| format!("[{at}]"), node.item()),
        },
        (ExpectedType::List, _) => type_error("list"),
        (ExpectedType::Text, Value::String(_))
        | (ExpectedType::Number, Value::Number(_))
        | (ExpectedType::Bool, Value::Bool(_))
        | (ExpectedType::Scalar, Value::String(_) | Value::Number(_) | Value::Bool(_)) => Vec::new(),
        (ExpectedType::Text, _) => type_error("string"),
        (ExpectedType::Number, _) => type_error("numeric (int or float)"),
        (ExpectedType::Bool, _) => type_error("boolean"),
        (ExpectedType::Scalar, _) => type_error("any scalar"),
    }
}

fn validate_fields(node: SchemaNode<'_>, map: &Map<String, Value>) -> Vec<SchemaError> {
    let mut errors = Vec::new();
    for (name, inner) in map {
        let field_errors = match node.field(name) {
            Some(node) => validate_value(node, inner),
            None => vec![SchemaError::new("field not declared in schema".to_owned())],
        };
        errors.extend(prefix_path(&format!(".{name}"), field_errors));
    }

    errors
}

fn validate_each(list: &[Value], step: impl Fn(usize, &Value) -> String, node: SchemaNode<'_>) -> Vec<SchemaError> {
    let validated = list.iter().enumerate().map(|(at, item)| (at, item, validate_value(node, item)));
    validated
        .filter(|(_, _, errors)| !errors.is_empty())
        .flat_map(|(at, item, errors)| prefix_path(&step(at, item), errors))
        .collect()
}

fn validate_items(node: SchemaNode<'_>, keys: ListKeys<'_>, list: &[Value]) -> Vec<SchemaError> {
    for (at, item) in list.iter().enumerate() {
        if let Some(error) = keys.key_error(item) {
            return vec![SchemaError::new(format!("element {at}: {error}"))];
        }
    }

    let index = Items::new(keys, list);
    let duplicates = list.iter().enumerate().filter(|(at, item)| index.find(item) != Some(*at));
    let mut errors: Vec<SchemaError> = duplicates
        .map(|(_, item)| format!("duplicate entries for key {}", format_element(&keys.path_element(item))))
        .map(SchemaError::new)
        .collect();

    errors.extend(validate_each(list, |_, item| format_element(&keys.path_element(item)), node));
    errors
}

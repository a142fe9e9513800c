//! Null list items and map values, which Go decodes as the zero value of their type. Charts render them from unset values.

use crate::registry;
use raftsman_apimachinery::schema::Shape;
use serde_json::{Value, json};

/// Replaces the null list items and map values in `value`. A null struct field is left alone: it counts as absent.
pub(super) fn replace_null_elements(shape: &Shape, value: &mut Value) {
    match (shape, value) {
        (Shape::Struct(index), Value::Object(fields)) => {
            let Some(definition) = registry::definitions().get(*index) else { return };

            for (name, child) in fields.iter_mut().filter(|(_, child)| child.is_object() || child.is_array()) {
                if let Some(field) = definition.fields.get(name.as_str()) {
                    replace_null_elements(&field.shape, child);
                }
            }
        }
        (Shape::Map(inner), Value::Object(entries)) => {
            entries.values_mut().for_each(|entry| visit_element(inner, entry))
        }
        (Shape::List(inner), Value::Array(items)) => items.iter_mut().for_each(|item| visit_element(inner, item)),
        _ => {}
    }
}

fn visit_element(shape: &Shape, element: &mut Value) {
    if element.is_null() {
        *element = zero_value(shape);
    } else {
        replace_null_elements(shape, element);
    }
}

fn zero_value(shape: &Shape) -> Value {
    match shape {
        Shape::Struct(_) | Shape::Map(_) => json!({}),
        Shape::List(_) => json!([]),
        Shape::Text | Shape::Bytes => json!(""),
        Shape::Int32 | Shape::Int64 | Shape::Number | Shape::IntOrString | Shape::Quantity => json!(0),
        Shape::Bool => json!(false),
        Shape::Time | Shape::MicroTime | Shape::Any => Value::Null,
    }
}

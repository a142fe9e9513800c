//! Apply and strategic merge patches may write an integer as `2.0`, because upstream merges them as untyped values.

use raftsman_apimachinery::schema::{Definitions, Shape};
use serde_json::Value;

/// Converts whole floating-point numbers where the shape has an integer. Decoding rejects those that remain.
pub(super) fn convert_whole_floats(shape: &Shape, value: &mut Value) {
    match (shape, value) {
        (Shape::Struct(index), Value::Object(fields)) => {
            let Some(definition) = Definitions::global().get(*index) else { return };
            for (name, child) in fields.iter_mut() {
                if let Some(field) = definition.fields.get(name) {
                    convert_whole_floats(&field.shape, child);
                }
            }
        }
        (Shape::Map(value_shape), Value::Object(entries)) => {
            entries.values_mut().for_each(|entry| convert_whole_floats(value_shape, entry));
        }
        (Shape::List(item_shape), Value::Array(items)) => {
            items.iter_mut().for_each(|item| convert_whole_floats(item_shape, item));
        }
        (Shape::Int32 | Shape::Int64 | Shape::IntOrString, Value::Number(number)) if number.is_f64() => {
            // Unlike a cast, parsing fails for a fraction and out of range.
            if let Some(integer) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
                *number = integer.into();
            }
        }
        _ => {}
    }
}

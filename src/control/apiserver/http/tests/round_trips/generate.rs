//! Generates the fields of objects from their schemas, without regard to validation.

use raftsman_apimachinery::schema::{Field, Shape};
use raftsman_apimachinery::value::At;
use raftsman_resources::registry;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value, json};

/// The share of optional fields that are set.
const DENSITY: f64 = 0.6;

/// Strings that an encoding may take for something else, or must escape.
const UNUSUAL_TEXTS: [&str; 12] = [
    "",
    "yes",
    "010",
    "1e3",
    "0x1f",
    "~",
    "2001-02-03",
    "a: b # c",
    " a\n\tb\n\n",
    "\"\\\u{1}é😀",
    "\u{85}\u{2028}",
    "<<",
];

fn pick(random: &mut StdRng, choices: &Value) -> Value {
    choices.as_array().unwrap().choose(random).unwrap().clone()
}

fn unusual_text(random: &mut StdRng) -> &'static str {
    UNUSUAL_TEXTS.choose(random).unwrap()
}

/// Adds fields to `base`, which is null or a value of a built-in type, and keeps what it has.
pub(super) fn built_in(random: &mut StdRng, shape: &Shape, field: Option<&Field>, base: &Value) -> Value {
    match shape {
        Shape::Struct(index) => {
            let mut object = base.as_object().cloned().unwrap_or_default();
            for field in registry::definitions().get(*index).unwrap().fields.as_slice() {
                let given = &base[field.name];
                if !given.is_null() || field.required || random.random_bool(DENSITY) {
                    object.insert(field.name.to_owned(), built_in(random, &field.shape, Some(field), given));
                }
            }

            Value::Object(object)
        }
        Shape::List(shape) => match base.as_array() {
            Some(items) => items.iter().map(|item| built_in(random, shape, field, item)).collect(),
            None if random.random_bool(0.1) => json!([]),
            None => json!([built_in(random, shape, field, &Value::Null)]),
        },
        _ if !base.is_null() => base.clone(),
        Shape::Map(_) if random.random_bool(0.1) => json!({}),
        Shape::Map(shape) if **shape == Shape::Quantity => json!({ "cpu": built_in(random, shape, None, base) }),
        Shape::Map(shape) => json!({ "a": built_in(random, shape, None, base) }),
        Shape::Text => json!(text(random, field)),
        Shape::Bytes => pick(random, &json!(["", "YQ==", "/wA="])),
        Shape::Time => pick(random, &json!(["2026-01-02T03:04:05Z", "1960-01-02T03:04:05.5+01:00"])),
        Shape::MicroTime => pick(random, &json!(["2026-01-02T03:04:05.000006Z", "1960-01-02T03:04:05.500000Z"])),
        Shape::Int32 => pick(random, &json!([0, 1, 1, 1, 2, -1, i32::MAX])),
        Shape::Int64 => pick(random, &json!([0, 1, 1, 1, 3600, -1, i64::MAX])),
        Shape::Number => pick(random, &json!([0, 1, 0.5])),
        Shape::Bool => json!(random.random_bool(0.5)),
        Shape::IntOrString => pick(random, &json!([0, 1, "a", "10%"])),
        Shape::Quantity => pick(random, &json!([0, 1, "1", "1000m", "0.5", "1Gi", "1e3"])),
        Shape::Any => json!({ "a": any(random) }),
    }
}

fn text(random: &mut StdRng, field: Option<&Field>) -> &'static str {
    let choices: Vec<&'static str> = field.into_iter().flat_map(|field| field.facts.enum_values()).collect();
    if let Some(choice) = choices.choose(random).copied() {
        return choice;
    }

    match field.map_or("", |field| field.name) {
        _ if random.random_bool(0.2) => unusual_text(random),
        name if name == "ip" || name.contains("IP") => "192.0.2.7",
        "mountPath" | "devicePath" => "/a",
        _ => "a",
    }
}

/// Any JSON value.
fn any(random: &mut StdRng) -> Value {
    match random.random_range(0..6) {
        0 => pick(random, &json!([null, true, [], {}])),
        // Not 1.0: embedded JSON is stored as it is sent, and YAML makes that 1.
        1 => pick(random, &json!([0, -1, 0.1, 1.5e-7, i64::MAX, i64::MIN])),
        2 => json!([any(random), any(random)]),
        3 => {
            let key = unusual_text(random);
            json!({ key: any(random) })
        }
        _ => json!(unusual_text(random)),
    }
}

/// A value for a schema of a CRD.
pub(super) fn custom(random: &mut StdRng, schema: &Value) -> Value {
    if schema.flag("nullable") && random.random_bool(0.3) {
        return Value::Null;
    }

    match schema.text("type") {
        _ if schema.has("enum") => pick(random, &schema["enum"]),
        _ if schema.flag("x-kubernetes-int-or-string") => pick(random, &json!([0, 1, "1", "10%"])),
        "object" => Value::Object(custom_fields(random, schema)),
        "array" if random.random_bool(0.2) => json!([]),
        "array" => json!([custom(random, &schema["items"])]),
        "string" => json!(unusual_text(random)),
        "integer" => pick(random, &json!([0, -1, 1.0, i64::MAX])),
        "number" => pick(random, &json!([0, -1, 1.0, 0.1, 1e21, 1.5e-7, 65504.5, i64::MAX, i64::MIN])),
        "boolean" => json!(random.random_bool(0.5)),
        // Not null: that is pruned after it has counted as a change, in Kubernetes too.
        _ => json!([any(random)]),
    }
}

fn custom_fields(random: &mut StdRng, schema: &Value) -> Map<String, Value> {
    let mut object = Map::new();
    for (name, property) in schema.map("properties").into_iter().flatten() {
        if schema.list("required").contains(&json!(name)) || random.random_bool(DENSITY) {
            object.insert(name.clone(), custom(random, property));
        }
    }

    let has_other_keys = schema.has("additionalProperties") || schema.flag("x-kubernetes-preserve-unknown-fields");
    if has_other_keys && random.random_bool(0.8) {
        let key = unusual_text(random);
        object.insert(key.to_owned(), custom(random, &schema["additionalProperties"]));
    }
    object
}

//! Decodes client JSON against a schema: canonicalizes values, and reports unknown fields and wrong types with their
//! paths.

use super::path::Path;
use super::{Definitions, Field, Shape, Struct, UnknownField};
use crate::bounds::{MAX_REPORTED, truncated};
use crate::quantity::Quantity;
use crate::status::Cause;
use crate::time;
use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use serde_json::{Map, Value, json};

/// The limit on structs in one object. Three bytes of JSON (`{},`) can expand to kilobytes of defaults, typed fields
/// and error messages.
const MAX_STRUCTS: usize = 100_000;

/// Go ignores the unused bits of the last character.
const LENIENT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

const JSON_SCHEMA_PROPS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

/// Decodes `json` as `shape`, in place. Null fields and optional zero values are dropped as upstream's types drop them;
/// null list items and map values become zero values; quantities, times and base64 are canonicalized.
///
/// # Errors
///
/// The values of a wrong type with their paths, at most [`MAX_REPORTED`].
pub fn decode(definitions: &Definitions, shape: &Shape, json: Value) -> Result<Decoded, Vec<Cause>> {
    let mut decoder = Decoder { definitions, unknown: Vec::new(), causes: Vec::new(), structs: 0 };
    let mut object = json;
    decoder.decode_value(shape, &mut object, &Path::Root);
    if decoder.structs > MAX_STRUCTS {
        let detail = format!("has {} nested objects; at most {MAX_STRUCTS} are allowed", decoder.structs);
        return Err(vec![Cause::forbidden("<root>", detail)]);
    }
    if decoder.causes.is_empty() { Ok(Decoded { object, unknown: decoder.unknown }) } else { Err(decoder.causes) }
}

struct Decoder<'a> {
    definitions: &'a Definitions,
    unknown: Vec<UnknownField>,
    causes: Vec<Cause>,
    structs: usize,
}

impl Decoder<'_> {
    fn wrong_type(&mut self, path: &Path<'_>, value: &mut Value, expected: &str) {
        self.report(path, |path| Cause::wrong_type(path, value, expected));
        *value = Value::Null;
    }

    fn report(&mut self, path: &Path<'_>, cause: impl FnOnce(&str) -> Cause) {
        if self.causes.len() < MAX_REPORTED {
            self.causes.push(cause(truncated(&path.render())));
        }
    }

    fn invalid_value(&mut self, path: &Path<'_>, value: &str, detail: String) -> Value {
        self.report(path, |path| Cause::invalid(path, value, detail));
        Value::Null
    }

    fn decode_value(&mut self, shape: &Shape, value: &mut Value, path: &Path<'_>) {
        match (shape, &mut *value) {
            (Shape::Struct(index), Value::Object(map)) => {
                if let Some(definition) = self.definitions.get(*index) {
                    self.decode_fields(definition, map, path);
                }
            }
            (Shape::Struct(_), _) => self.wrong_type(path, value, "an object"),
            (Shape::Map(inner), Value::Object(map)) => self.decode_entries(inner, map, path),
            (Shape::Map(_), _) => self.wrong_type(path, value, "an object"),
            (Shape::List(inner), Value::Array(items)) => self.decode_items(inner, items, path),
            (Shape::List(_), _) => self.wrong_type(path, value, "a list"),
            (Shape::Text, Value::String(_)) | (Shape::Bool, Value::Bool(_)) | (Shape::Any, _) => {}
            (Shape::Text, _) => self.wrong_type(path, value, "a string"),
            (Shape::Bool, _) => self.wrong_type(path, value, "a boolean (true or false)"),
            (Shape::Bytes, Value::String(text)) => *value = self.decode_bytes(text, path),
            // Go also reads a list of numbers.
            (Shape::Bytes, Value::Array(items)) => match bytes_of(items) {
                Some(bytes) => *value = Value::from(STANDARD.encode(bytes)),
                None => self.wrong_type(path, value, "a base64-encoded string"),
            },
            (Shape::Bytes, _) => self.wrong_type(path, value, "a base64-encoded string"),
            (Shape::Time, Value::String(text)) if time::is_canonical(text) => {}
            (Shape::Time, Value::String(text)) => *value = self.decode_time(text, path, time::format_seconds),
            (Shape::MicroTime, Value::String(text)) => *value = self.decode_time(text, path, time::format_micros),
            (Shape::Time | Shape::MicroTime, _) => self.wrong_type(path, value, "a time (RFC 3339)"),
            (Shape::Int32, _) => match value.as_i64() {
                Some(number) if i32::try_from(number).is_ok() => {}
                _ => self.wrong_type(path, value, "a 32-bit integer"),
            },
            (Shape::Int64, _) => {
                if !value.is_i64() {
                    self.wrong_type(path, value, "a 64-bit integer");
                }
            }
            (Shape::Number, Value::Number(_)) => {}
            (Shape::Number, _) => self.wrong_type(path, value, "a number"),
            (Shape::IntOrString, Value::String(_)) => {}
            (Shape::IntOrString, _) => match value.as_i64() {
                Some(number) if i32::try_from(number).is_ok() => {}
                _ => self.wrong_type(path, value, "a 32-bit integer or a string"),
            },
            (Shape::Quantity, Value::String(text)) => *value = self.decode_quantity(text, path),
            (Shape::Quantity, Value::Number(number)) => *value = self.decode_quantity(&number.to_string(), path),
            (Shape::Quantity, _) => self.wrong_type(path, value, "a quantity such as 100m or 128Mi"),
        }
    }

    fn decode_fields(&mut self, definition: &Struct, map: &mut Map<String, Value>, path: &Path<'_>) {
        self.structs += 1;

        map.retain(|name, value| {
            let path = Path::Field(path, name);
            match definition.fields.get(name) {
                None if self.unknown.len() >= MAX_REPORTED => false,
                None => {
                    let unknown = UnknownField::new(
                        truncated(&path.render()),
                        name,
                        definition.fields.names(),
                        self.unknown.len(),
                    );
                    self.unknown.push(unknown);
                    false
                }
                Some(_) if value.is_null() => false,
                Some(field) if field.shape == Shape::Any => {
                    self.decode_schema_union(field.facts.shape, value, &path);
                    !is_omitted(field, value)
                }
                Some(field) => {
                    self.decode_value(&field.shape, value, &path);
                    !is_omitted(field, value)
                }
            }
        });
    }

    /// Decodes `items` or `additionalProperties` of a CRD's schema, and leaves values of other types as they are. As
    /// upstream, unknown fields inside them are dropped without a report.
    fn decode_schema_union(&mut self, type_name: &str, value: &mut Value, path: &Path<'_>) {
        let Some(schema) = self.definitions.by_name(JSON_SCHEMA_PROPS) else { return };
        let reported = self.unknown.len();

        match (type_name, &mut *value) {
            ("JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool", Value::Object(_)) => {
                self.decode_value(schema, value, path);
            }
            ("JSONSchemaPropsOrArray", Value::Array(items)) => self.decode_items(schema, items, path),
            ("JSONSchemaPropsOrArray", _) => *value = Value::Null,
            ("JSONSchemaPropsOrBool", Value::Bool(_)) => {}
            ("JSONSchemaPropsOrBool", _) => self.wrong_type(path, value, "a boolean or a schema"),
            _ => {}
        }

        self.unknown.truncate(reported);
    }

    fn decode_entries(&mut self, inner: &Shape, map: &mut Map<String, Value>, path: &Path<'_>) {
        for (key, value) in map.iter_mut() {
            self.decode_element(inner, value, &Path::Key(path, key));
        }
    }

    fn decode_items(&mut self, inner: &Shape, items: &mut [Value], path: &Path<'_>) {
        for (index, item) in items.iter_mut().enumerate() {
            self.decode_element(inner, item, &Path::Item(path, index));
        }
    }

    /// Go decodes a null list item or map value as the zero value of its type. Charts render them from unset values.
    fn decode_element(&mut self, shape: &Shape, element: &mut Value, path: &Path<'_>) {
        if element.is_null() {
            *element = zero_value(shape);
        }

        self.decode_value(shape, element, path);
    }

    fn decode_bytes(&mut self, text: &str, path: &Path<'_>) -> Value {
        let unwrapped: String = text.chars().filter(|c| !matches!(c, '\n' | '\r')).collect();
        match LENIENT_BASE64.decode(&unwrapped) {
            Ok(bytes) => Value::from(STANDARD.encode(bytes)),
            Err(error) => {
                let detail = format!("must be base64-encoded: {error}");
                self.report(path, |path| Cause::invalid(path, "<not shown>", detail));
                Value::Null
            }
        }
    }

    fn decode_time(&mut self, text: &str, path: &Path<'_>, write: fn(jiff::Timestamp) -> String) -> Value {
        match time::parse_strict(text) {
            Some(at) => Value::from(write(at)),
            None => self.invalid_value(path, text, "must be an RFC 3339 time (2006-01-02T15:04:05Z)".to_owned()),
        }
    }

    fn decode_quantity(&mut self, text: &str, path: &Path<'_>) -> Value {
        match text.trim().parse::<Quantity>() {
            Ok(quantity) => Value::from(quantity.to_string()),
            Err(error) => self.invalid_value(path, text, error.to_string()),
        }
    }
}

fn bytes_of(numbers: &[Value]) -> Option<Vec<u8>> {
    numbers.iter().map(|number| u8::try_from(number.as_u64()?).ok()).collect()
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

/// Upstream's `omitempty`: empty values are dropped unless the Go field is a pointer.
fn is_omitted(field: &Field, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty() && !field.keeps_zero,
        Value::Bool(flag) => !flag && !field.keeps_zero,
        Value::Number(number) => {
            let is_integer = matches!(field.shape, Shape::Int32 | Shape::Int64);
            is_integer && number.as_i64() == Some(0) && !field.keeps_zero
        }
        Value::Array(items) => items.is_empty() && !field.keeps_zero,
        Value::Object(map) => map.is_empty() && matches!(field.shape, Shape::Map(_)) && !field.keeps_zero,
    }
}

/// An object decoded under a kind's schema.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The normalized object: unknown fields dropped, quantities and times in canonical form.
    pub object: Value,
    /// The unknown fields that were dropped.
    pub unknown: Vec<UnknownField>,
}

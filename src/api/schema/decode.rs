//! Client JSON against a shape: canonical values out, unknown fields and wrong types reported with their paths.

use super::{Definitions, Field, Shape, Struct, Unknown};
use crate::bounds::{MAX_REPORTED, truncated};
use crate::quantity::Quantity;
use crate::status::Cause;
use crate::{kind::Decoded, time};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::fmt::Write as _;

/// Most structs in one object. Three bytes of JSON (`{},`) can stand for kilobytes of defaults, typed fields and error messages.
const MAX_STRUCTS: usize = 100_000;

/// Decodes `json` as a `shape`, in place: nulls and optional zero values are left out as upstream's types leave them out,
/// quantities, times and base64 are canonical.
///
/// # Errors
/// Values of a wrong type with their paths, at most [`MAX_REPORTED`].
pub fn decode(definitions: &Definitions, shape: &Shape, json: Value) -> Result<Decoded, Vec<Cause>> {
    let mut walk = Walk { definitions, path: String::new(), unknown: Vec::new(), causes: Vec::new(), structs: 0 };
    let mut object = json;
    walk.value(shape, &mut object);
    if walk.structs > MAX_STRUCTS {
        let why = format!("has {} nested objects; at most {MAX_STRUCTS} are allowed", walk.structs);
        return Err(vec![Cause::forbidden("<root>", why)]);
    }
    if walk.causes.is_empty() { Ok(Decoded { object, unknown: walk.unknown }) } else { Err(walk.causes) }
}

struct Walk<'a> {
    definitions: &'a Definitions,
    path: String,
    unknown: Vec<Unknown>,
    causes: Vec<Cause>,
    structs: usize,
}

impl Walk<'_> {
    fn field(&mut self, name: &str) -> usize {
        let mark = self.path.len();
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
        mark
    }

    fn key(&mut self, key: &str) -> usize {
        if key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
            return self.field(key);
        }
        let mark = self.path.len();
        let _ = write!(self.path, "[{key}]");
        mark
    }

    fn wrong(&mut self, value: &mut Value, expected: &str) {
        self.report(|path| Cause::wrong_type(path, value, expected));
        *value = Value::Null;
    }

    fn report(&mut self, cause: impl FnOnce(&str) -> Cause) {
        if self.causes.len() < MAX_REPORTED {
            self.causes.push(cause(truncated(&self.path)));
        }
    }

    fn bad(&mut self, value: &str, why: String) -> Value {
        self.report(|path| Cause::invalid(path, value, why));
        Value::Null
    }

    fn value(&mut self, shape: &Shape, value: &mut Value) {
        match (shape, &mut *value) {
            (Shape::Struct(index), Value::Object(map)) => {
                if let Some(found) = self.definitions.get(*index) {
                    self.fields(found, map);
                }
            }
            (Shape::Struct(_), _) => self.wrong(value, "an object"),
            (Shape::Map(inner), Value::Object(map)) => self.entries(inner, map),
            (Shape::Map(_), _) => self.wrong(value, "an object"),
            (Shape::List(inner), Value::Array(items)) => self.items(inner, items),
            (Shape::List(_), _) => self.wrong(value, "a list"),
            (Shape::Text, Value::String(_)) | (Shape::Bool, Value::Bool(_)) | (Shape::Any, _) => {}
            (Shape::Text, _) => self.wrong(value, "a string"),
            (Shape::Bool, _) => self.wrong(value, "a boolean (true or false)"),
            (Shape::Bytes, Value::String(text)) => *value = self.bytes(text),
            (Shape::Bytes, _) => self.wrong(value, "a base64-encoded string"),
            (Shape::Time, Value::String(text)) => *value = self.instant(text, time::seconds),
            (Shape::MicroTime, Value::String(text)) => *value = self.instant(text, time::micros),
            (Shape::Time | Shape::MicroTime, _) => self.wrong(value, "a time (RFC 3339)"),
            (Shape::Int32, _) => match value.as_i64() {
                Some(number) if i32::try_from(number).is_ok() => {}
                _ => self.wrong(value, "a 32-bit integer"),
            },
            (Shape::Int64, _) => {
                if !value.is_i64() {
                    self.wrong(value, "a 64-bit integer");
                }
            }
            (Shape::Number, Value::Number(_)) => {}
            (Shape::Number, _) => self.wrong(value, "a number"),
            (Shape::IntOrString, Value::String(_)) => {}
            (Shape::IntOrString, _) => match value.as_i64() {
                Some(number) if i32::try_from(number).is_ok() => {}
                _ => self.wrong(value, "a 32-bit integer or a string"),
            },
            (Shape::Quantity, Value::String(text)) => *value = self.quantity(text),
            (Shape::Quantity, Value::Number(number)) => *value = self.quantity(&number.to_string()),
            (Shape::Quantity, _) => self.wrong(value, "a quantity such as 100m or 128Mi"),
        }
    }

    fn fields(&mut self, found: &Struct, map: &mut Map<String, Value>) {
        self.structs += 1;
        map.retain(|name, value| {
            let mark = self.field(name);
            let kept = match found.fields.get(name) {
                None if self.unknown.len() >= MAX_REPORTED => false,
                None => {
                    let unknown = Unknown::new(truncated(&self.path), name, found.fields.names(), self.unknown.len());
                    self.unknown.push(unknown);
                    false
                }
                Some(_) if value.is_null() => false,
                Some(field) => {
                    self.value(&field.shape, value);
                    !omitted(field, value)
                }
            };
            self.path.truncate(mark);
            kept
        });
    }

    fn entries(&mut self, inner: &Shape, map: &mut Map<String, Value>) {
        for (key, value) in map.iter_mut() {
            let mark = self.key(key);
            match (inner, &*value) {
                (Shape::Text | Shape::Bytes, Value::Null) => *value = Value::from(""),
                _ => self.value(inner, value),
            }
            self.path.truncate(mark);
        }
    }

    fn items(&mut self, inner: &Shape, items: &mut [Value]) {
        for (index, item) in items.iter_mut().enumerate() {
            let mark = self.path.len();
            let _ = write!(self.path, "[{index}]");
            self.value(inner, item);
            self.path.truncate(mark);
        }
    }

    fn bytes(&mut self, text: &str) -> Value {
        let tight: String = text.chars().filter(|c| !matches!(c, '\n' | '\r')).collect();
        match STANDARD.decode(&tight) {
            Ok(_) => Value::from(tight),
            Err(error) => {
                let why = format!("must be base64-encoded: {error}");
                self.report(|path| Cause::invalid(path, "<not shown>", why));
                Value::Null
            }
        }
    }

    fn instant(&mut self, text: &str, write: fn(jiff::Timestamp) -> String) -> Value {
        match text.parse::<jiff::Timestamp>() {
            Ok(at) => Value::from(write(at)),
            Err(_) => self.bad(text, "must be a time as RFC 3339 writes it (2006-01-02T15:04:05Z)".to_owned()),
        }
    }

    fn quantity(&mut self, text: &str) -> Value {
        match text.trim().parse::<Quantity>() {
            Ok(quantity) => Value::from(quantity.to_string()),
            Err(error) => self.bad(text, error.to_string()),
        }
    }
}

/// Upstream's `omitempty`: empty values are not written, unless its type holds a pointer.
fn omitted(field: &Field, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty() && !field.keeps_zero,
        Value::Bool(said) => !said && !field.keeps_zero,
        Value::Number(number) => {
            let whole = matches!(field.shape, Shape::Int32 | Shape::Int64);
            whole && number.as_i64() == Some(0) && !field.keeps_zero
        }
        Value::Array(items) => items.is_empty() && !field.keeps_zero,
        Value::Object(map) => map.is_empty() && matches!(field.shape, Shape::Map(_)) && !field.keeps_zero,
    }
}

//! Deserialization of a JSON value into a Rust type, with an error that names the field.
//!
//! The path is collected while the error is returned, so tracking it costs nothing on success. One deserializer for
//! both outcomes also means that each type's generated code is compiled once.

use crate::level::Level;
use raftsman_apimachinery::status::Cause;
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::{Map, Value, map};
use std::{fmt, iter, slice};

pub(crate) fn deserialize<T: DeserializeOwned>(object: &Value) -> Result<T, Vec<Cause>> {
    deserialize_at(object, Level::Object)
}

pub(crate) fn deserialize_at<T: DeserializeOwned>(object: &Value, level: Level) -> Result<T, Vec<Cause>> {
    T::deserialize(ValueDeserializer { value: object, level }).map_err(FieldError::into_causes)
}

/// Boxed, because every generated function returns it.
#[derive(Debug)]
struct FieldError(Box<FieldErrorDetails>);

#[derive(Debug)]
struct FieldErrorDetails {
    source: serde_json::Error,
    /// Each field has a leading dot: `.spec.containers[0].name`.
    path: String,
}

impl FieldError {
    #[cold]
    fn in_field(mut self, name: &str) -> Self {
        self.0.path.insert_str(0, &format!(".{name}"));
        self
    }

    #[cold]
    fn in_item(mut self, index: usize) -> Self {
        self.0.path.insert_str(0, &format!("[{index}]"));
        self
    }

    fn into_causes(self) -> Vec<Cause> {
        let path = &self.0.path;
        let field = if path.is_empty() { "." } else { path.strip_prefix('.').unwrap_or(path) }.to_owned();
        vec![Cause { reason: "FieldValueTypeInvalid".to_owned(), message: format!("Invalid value: {self}"), field }]
    }
}

impl From<serde_json::Error> for FieldError {
    #[cold]
    fn from(source: serde_json::Error) -> Self {
        Self(Box::new(FieldErrorDetails { source, path: String::new() }))
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.source.fmt(f)
    }
}

impl std::error::Error for FieldError {}

/// Messages are those of `serde_json`, which uses JSON's terms (`null`, not `unit value`).
impl de::Error for FieldError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        serde_json::Error::custom(message).into()
    }

    fn invalid_type(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        serde_json::Error::invalid_type(unexpected, expected).into()
    }

    fn invalid_value(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        serde_json::Error::invalid_value(unexpected, expected).into()
    }
}

#[cold]
fn type_error(value: &Value, expected: &dyn Expected) -> FieldError {
    let unexpected = match value {
        Value::Null => Unexpected::Unit,
        Value::Bool(value) => Unexpected::Bool(*value),
        Value::Number(number) => (number.as_u64().map(Unexpected::Unsigned))
            .or(number.as_i64().map(Unexpected::Signed))
            .or(number.as_f64().map(Unexpected::Float))
            .unwrap_or(Unexpected::Other("number")),
        Value::String(text) => Unexpected::Str(text),
        Value::Array(_) => Unexpected::Seq,
        Value::Object(_) => Unexpected::Map,
    };

    de::Error::invalid_type(unexpected, expected)
}

struct ValueDeserializer<'de> {
    value: &'de Value,
    level: Level,
}

/// Forwards the scalar methods to `serde_json`.
macro_rules! forward_scalars {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
            Ok(self.value.$method(visitor)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for ValueDeserializer<'de> {
    type Error = FieldError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => Ok(number.deserialize_any(visitor)?),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, FieldError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        match self.value {
            Value::Array(items) => visitor.visit_seq(Items(items.iter().enumerate())),
            other => Err(type_error(other, &visitor)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FieldError> {
        match self.value {
            Value::Object(fields) => visitor.visit_map(Fields::new(fields, self.level)),
            other => Err(type_error(other, &visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FieldError> {
        Ok(self.value.deserialize_enum(name, variants, visitor)?)
    }

    forward_scalars! {
        deserialize_bool deserialize_i32 deserialize_i64 deserialize_f64 deserialize_str deserialize_string
        deserialize_ignored_any
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u32 u64 u128 f32 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

struct Items<'de>(iter::Enumerate<slice::Iter<'de, Value>>);

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = FieldError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, FieldError> {
        let Some((index, value)) = self.0.next() else { return Ok(None) };
        match seed.deserialize(ValueDeserializer { value, level: Level::Other }) {
            Ok(item) => Ok(Some(item)),
            Err(error) => Err(error.in_item(index)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.len())
    }
}

struct Fields<'de> {
    remaining: map::Iter<'de>,
    /// The field whose name was returned last.
    current: (&'de str, &'de Value),
    level: Level,
}

impl<'de> Fields<'de> {
    fn new(fields: &'de Map<String, Value>, level: Level) -> Self {
        Self { remaining: fields.iter(), current: ("", &Value::Null), level }
    }

    /// Not inlined: it would be copied into the code of every type.
    #[inline(never)]
    fn advance(&mut self) -> Option<&'de str> {
        let (name, value) = self.remaining.find(|(name, _)| !self.level.skips(name))?;
        self.current = (name, value);
        Some(name)
    }
}

impl<'de> MapAccess<'de> for Fields<'de> {
    type Error = FieldError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, FieldError> {
        let Some(name) = self.advance() else { return Ok(None) };
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, FieldError> {
        let (name, value) = self.current;
        match seed.deserialize(ValueDeserializer { value, level: self.level.of_field(name) }) {
            Err(error) => Err(error.in_field(name)),
            decoded => decoded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::JSONSchemaProps;
    use serde_json::json;

    /// JSON pointers to a value and to everything in it.
    fn pointers(value: &Value, pointer: &str) -> Vec<String> {
        let children: Vec<(String, &Value)> = match value {
            Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), value)).collect(),
            Value::Array(items) => items.iter().enumerate().map(|(index, value)| (index.to_string(), value)).collect(),
            _ => Vec::new(),
        };
        let nested = children.into_iter().flat_map(|(step, child)| pointers(child, &format!("{pointer}/{step}")));
        iter::once(pointer.to_owned()).chain(nested).collect()
    }

    /// Replaces each part of a valid object with a value of every type, and compares the result, the message and the
    /// field with those of `serde_json` and `serde_path_to_error`.
    fn assert_matches_serde_json<T: DeserializeOwned + PartialEq + fmt::Debug>(valid: &Value) {
        deserialize::<T>(valid).unwrap();

        let replacements =
            json!([null, true, 7, -7, 1.5, 1u64 << 40, u64::MAX, "", "a b", [], [1], [{}], {}, {"a": []}]);
        for pointer in pointers(valid, "") {
            for replacement in replacements.as_array().unwrap() {
                let mut object = valid.clone();
                *object.pointer_mut(&pointer).unwrap() = replacement.clone();

                let expected = serde_path_to_error::deserialize::<_, T>(&object)
                    .map_err(|error| (error.path().to_string(), format!("Invalid value: {}", error.inner())));
                let actual =
                    deserialize::<T>(&object).map_err(|causes| (causes[0].field.clone(), causes[0].message.clone()));
                assert_eq!(actual, expected, "{pointer} = {replacement}");
            }
        }
    }

    #[test]
    fn results_and_errors_match_serde_json() {
        assert_matches_serde_json::<Service>(&json!({
            "apiVersion": "v1", "kind": "Service", "unknown": [1],
            "metadata": {
                "name": "a", "generation": 1, "labels": { "a.b": "c" }, "creationTimestamp": "2026-01-01T00:00:00Z",
                "ownerReferences": [{ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true }],
            },
            "spec": { "ports": [{ "port": 80, "targetPort": "http" }, { "port": 81, "targetPort": 81 }] },
        }));
        assert_matches_serde_json::<Secret>(&json!({ "data": { "key": "YQ==" } }));
        assert_matches_serde_json::<JSONSchemaProps>(&json!({
            "maximum": 1.5, "default": { "a": [1] }, "additionalProperties": { "type": "string" },
            "properties": { "list": { "items": [{ "minLength": 1 }] } },
        }));
    }

    #[test]
    fn skips_only_metadata_managed_fields() {
        let mut object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": { "metadata": "x", "managedFields": "y" },
            "metadata": { "name": "a", "labels": { "managedFields": "z" }, "managedFields": [{ "manager": "kubectl" }] },
        });
        let decoded: ConfigMap = deserialize(&object).unwrap();
        object["metadata"].as_object_mut().unwrap().remove("managedFields");
        assert_eq!(json!(decoded), object);
    }
}

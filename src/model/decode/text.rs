//! Deserialization of JSON text.

use crate::level::Level;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error, IgnoredAny, IntoDeserializer, MapAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use std::borrow::Cow;
use std::fmt;

pub(crate) fn deserialize<T: DeserializeOwned>(json: &[u8]) -> Result<T, serde_json::Error> {
    // One check of the whole text is cheaper than one for each string.
    let json = std::str::from_utf8(json).map_err(serde_json::Error::custom)?;
    let mut reader = serde_json::Deserializer::from_str(json);
    let decoded = T::deserialize(SkipManagedFields::new(&mut reader))?;
    reader.end()?;
    Ok(decoded)
}

/// A deserializer for an object or its metadata.
struct SkipManagedFields<D> {
    inner: D,
    level: Level,
}

impl<D> SkipManagedFields<D> {
    /// Wraps the deserializer of a whole object.
    fn new(inner: D) -> Self {
        Self { inner, level: Level::Object }
    }
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for SkipManagedFields<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_any(AtLevel { inner: visitor, level: self.level })
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_option(AtLevel { inner: visitor, level: self.level })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct
        seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// A visitor or seed, together with the level of the value that it receives.
struct AtLevel<T> {
    inner: T,
    level: Level,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for AtLevel<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(SkipManagedFields { inner, level: self.level })
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(FilteredMap { inner, level: self.level, next_is_metadata: false })
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for AtLevel<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(SkipManagedFields { inner, level: self.level })
    }
}

struct FilteredMap<A> {
    inner: A,
    level: Level,
    next_is_metadata: bool,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for FilteredMap<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.inner.next_key_seed(FieldName)? {
            if self.level.skips(&name) {
                self.inner.next_value::<IgnoredAny>()?;
                continue;
            }
            self.next_is_metadata = self.level.of_field(&name) == Level::Metadata;
            return seed.deserialize(name.into_deserializer()).map(Some);
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        if self.next_is_metadata {
            return self.inner.next_value_seed(AtLevel { inner: seed, level: Level::Metadata });
        }
        self.inner.next_value_seed(seed)
    }
}

/// A field name, borrowed unless it contains escapes.
struct FieldName;

impl<'de> DeserializeSeed<'de> for FieldName {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<Cow<'de, str>, D::Error> {
        inner.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for FieldName {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_borrowed_str<E: Error>(self, name: &'de str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::json;

    #[test]
    fn skips_only_metadata_managed_fields() {
        let mut object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": { "metadata": "x", "managedFields": "y" },
            "metadata": { "name": "a", "labels": { "managedFields": "z" }, "managedFields": [{ "manager": "kubectl" }] },
        });
        let from_text: ConfigMap = deserialize(object.to_string().as_bytes()).unwrap();
        object["metadata"].as_object_mut().unwrap().remove("managedFields");
        assert_eq!(json!(from_text), object);
    }

    #[test]
    fn preserves_serde_error_messages() {
        for (text, expected) in [
            (
                r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":7}}"#,
                "invalid type: integer `7`, expected a string",
            ),
            (r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":[]}"#, "invalid type: sequence, expected ObjectMeta"),
            (r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{}} x"#, "trailing characters"),
        ] {
            let error = deserialize::<ConfigMap>(text.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

//! Deserializes any self-describing value into JSON, recording the paths of duplicate keys.

use crate::bounds::{MAX_QUOTED_BYTES, MAX_REPORTED, truncated};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::fmt;

/// The path to a value. Only formatted for duplicate keys.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// Stops appending elements once the text reaches [`MAX_QUOTED_BYTES`].
    fn text(&self) -> String {
        let (mut text, step) = match self {
            Self::Root => return String::new(),
            Self::Field(Self::Root, name) => return truncated(name).to_owned(),
            Self::Field(parent, name) => (parent.text(), format!(".{}", truncated(name))),
            Self::Item(parent, index) => (parent.text(), format!("[{index}]")),
        };
        if text.len() < MAX_QUOTED_BYTES {
            text.push_str(&step);
        }
        text
    }
}

/// Deserializes a value and appends the paths of the first duplicate keys to `duplicates`.
pub struct ValueSeed<'a> {
    duplicates: &'a mut Vec<String>,
    path: Path<'a>,
}

impl<'a> ValueSeed<'a> {
    pub fn new(duplicates: &'a mut Vec<String>) -> Self {
        Self { duplicates, path: Path::Root }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value representable in JSON")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Number::from_f64(value).map(Value::Number).ok_or_else(|| E::custom("number is not representable in JSON"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let ValueSeed { duplicates, path } = self;
        let mut items = Vec::new();
        while let Some(item) =
            seq.next_element_seed(ValueSeed { duplicates: &mut *duplicates, path: Path::Item(&path, items.len()) })?
        {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let ValueSeed { duplicates, path } = self;
        let mut out = Map::new();

        while let Some(key) = map.next_key_seed(KeySeed)? {
            let before = duplicates.len();
            let value =
                map.next_value_seed(ValueSeed { duplicates: &mut *duplicates, path: Path::Field(&path, &key) })?;
            if duplicates.len() < MAX_REPORTED && out.contains_key(&key) {
                duplicates.insert(before, Path::Field(&path, &key).text());
            }
            out.insert(key, value);
        }

        Ok(Value::Object(out))
    }
}

/// Deserializes a map key. JSON keys are strings, so other YAML scalars are converted to text.
struct KeySeed;

impl<'de> DeserializeSeed<'de> for KeySeed {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for KeySeed {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string key")
    }

    fn visit_str<E>(self, value: &str) -> Result<String, E> {
        Ok(value.to_owned())
    }

    fn visit_bool<E>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_i64<E>(self, value: i64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_u64<E>(self, value: u64) -> Result<String, E> {
        Ok(value.to_string())
    }
}

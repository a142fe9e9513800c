//! Any self-describing value as JSON, with the paths of repeated keys.

use crate::bounds::{MAX_QUOTED_BYTES, MAX_REPORTED, truncated};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::fmt;

/// Where a value stands: written out only for a key that is repeated.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// Stops adding steps once the text is too long to be read.
    fn text(&self) -> String {
        let (mut text, step) = match self {
            Self::Root => return String::new(),
            Self::Field(Self::Root, name) => return truncated(name).to_owned(),
            Self::Field(holder, name) => (holder.text(), format!(".{}", truncated(name))),
            Self::Item(holder, index) => (holder.text(), format!("[{index}]")),
        };
        if text.len() < MAX_QUOTED_BYTES {
            text.push_str(&step);
        }
        text
    }
}

/// Reads a value; the paths of the first repeated keys go to `duplicates`.
pub struct Any<'a> {
    duplicates: &'a mut Vec<String>,
    path: Path<'a>,
}

impl<'a> Any<'a> {
    pub fn new(duplicates: &'a mut Vec<String>) -> Self {
        Self { duplicates, path: Path::Root }
    }
}

impl<'de> DeserializeSeed<'de> for Any<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Any<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that JSON can hold")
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
        Number::from_f64(value).map(Value::Number).ok_or_else(|| E::custom("JSON has no such number"))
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
        let Any { duplicates, path } = self;
        let mut items = Vec::new();
        while let Some(item) =
            seq.next_element_seed(Any { duplicates: &mut *duplicates, path: Path::Item(&path, items.len()) })?
        {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let Any { duplicates, path } = self;
        let mut out = Map::new();
        while let Some(key) = map.next_key_seed(Key)? {
            let before = duplicates.len();
            let value = map.next_value_seed(Any { duplicates: &mut *duplicates, path: Path::Field(&path, &key) })?;
            if duplicates.len() < MAX_REPORTED && out.contains_key(&key) {
                duplicates.insert(before, Path::Field(&path, &key).text());
            }
            out.insert(key, value);
        }
        Ok(Value::Object(out))
    }
}

/// A key: JSON has strings only, so YAML's other scalars become their text.
struct Key;

impl<'de> DeserializeSeed<'de> for Key {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for Key {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key that is a string")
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

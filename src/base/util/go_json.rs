//! Reads JSON as Go's `encoding/json` does, for documents whose authors test against Go programs: images, registry
//! credentials and OpenID metadata. The Kubernetes API is case-sensitive, and does not use this.
//!
//! - A key matches a struct's field in any case, and the last of several matches wins. Objects are merged.
//! - A null is an absent field, or an empty string, list or map.
//!
//! Go also gives a missing field its zero value; mark such fields `#[serde(default)]`. `#[serde(flatten)]` hides the names
//! of fields, so it turns both rules off.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserialize, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::value::RawValue;
use serde_json::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;

/// Deserializes a document.
///
/// # Errors
/// It is not JSON, or a value has the wrong type.
pub fn from_slice<'de, T: Deserialize<'de>>(json: &'de [u8]) -> Result<T> {
    T::deserialize(GoValue::new(serde_json::from_slice(json)?))
}

/// One value of a document, still as text.
struct GoValue<'de> {
    text: &'de RawValue,
    /// Earlier values of the same field, which count only if they are objects.
    earlier: Vec<&'de RawValue>,
}

impl<'de> GoValue<'de> {
    fn new(text: &'de RawValue) -> Self {
        Self { text, earlier: Vec::new() }
    }

    fn is_null(&self) -> bool {
        self.text.get() == "null"
    }

    /// An object's members in the document's order.
    fn members(&self) -> Result<Vec<(String, Self)>> {
        let mut members = Vec::new();
        if !self.is_null() {
            for object in self.earlier.iter().chain([&self.text]) {
                members.extend(object.deserialize_map(MembersVisitor)?);
            }
        }

        Ok(members)
    }
}

struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Vec<(String, GoValue<'de>)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = map.next_entry()? {
            members.push((key, GoValue::new(value)));
        }

        Ok(members)
    }
}

/// Whether Go takes `key` for the field `name`, which is ASCII. Its Unicode case folding also maps two other letters to ASCII.
fn names_field(key: &str, name: &str) -> bool {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    };

    key.chars().map(fold).eq(name.chars().map(fold))
}

impl<'de> IntoDeserializer<'de, Error> for GoValue<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for GoValue<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.text.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_null() { visitor.visit_str("") } else { self.text.deserialize_string(visitor) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let items = Option::<Vec<&RawValue>>::deserialize(self.text)?.unwrap_or_default();

        SeqDeserializer::new(items.into_iter().map(GoValue::new)).deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        MapDeserializer::new(self.members()?.into_iter()).deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let mut known: BTreeMap<&str, Self> = BTreeMap::new();
        for (key, mut value) in self.members()?.into_iter().filter(|(_, value)| !value.is_null()) {
            let Some(field) = fields.iter().find(|field| names_field(&key, field)) else { continue };

            if let Some(previous) = known.remove(field) {
                value.earlier = previous.earlier;
                value.earlier.push(previous.text);
            }
            known.insert(field, value);
        }

        MapDeserializer::new(known.into_iter()).deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.text.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Document {
        user: String,
        size: u64,
        env: Vec<String>,
        children: BTreeMap<String, Option<Document>>,
    }

    fn read(json: &str) -> Document {
        from_slice(json.as_bytes()).unwrap()
    }

    #[test]
    fn fields_match_in_any_case_but_the_keys_of_a_map_stay() {
        let document = read(r#" {"user": "a", "SIZE": 7, "other": [{}], "children": {"Key": {"uſer": "b"}}} "#);
        let child = Document { user: "b".to_owned(), ..Document::default() };

        assert_eq!((document.user.as_str(), document.size), ("a", 7));
        assert_eq!(document.children, [("Key".to_owned(), Some(child))].into());
    }

    #[test]
    fn last_match_wins() {
        assert_eq!(read(r#"{"user": "0", "User": "1000"}"#).user, "1000");
        assert_eq!(read(r#"{"User": "1000", "user": "0"}"#).user, "0");
        assert_eq!(read(r#"{"User": "1000", "User": null}"#).user, "1000");
    }

    #[test]
    fn null_is_empty() {
        assert_eq!(read(r#"{"User": null, "Size": null, "Env": null, "Children": null}"#), Document::default());
        assert_eq!(read("null"), Document::default());
        assert_eq!(read(r#"{"Env": [ null , "a"]}"#).env, ["", "a"]);
    }

    #[test]
    fn rejects_wrong_types_and_trailing_text() {
        for json in [r#"{"User": 0}"#, r#"{"Env": "a"}"#, r#"["a"]"#, "{} x", "{", ""] {
            assert!(from_slice::<Document>(json.as_bytes()).is_err(), "{json}");
        }
    }
}

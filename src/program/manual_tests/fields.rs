//! Lists the fields of a configuration file by introspecting its type's `Deserialize` implementation.

use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use std::cell::Cell;

type Names = &'static [&'static str];

/// Returns the full path of every field, such as `network.podCidr`. List indexes and map keys are not part of a path.
pub fn field_paths<T: DeserializeOwned>() -> Vec<String> {
    let mut paths = Vec::new();
    let mut pending = vec![Vec::new()];
    while let Some(path) = pending.pop() {
        for name in names_at::<T>(&path) {
            let inner = [path.clone(), vec![*name]].concat();
            paths.push(inner.join("."));
            pending.push(inner);
        }
    }
    paths
}

/// The fields of the struct at `path`; empty if the value there is not a struct.
fn names_at<T: DeserializeOwned>(path: &[&'static str]) -> Names {
    let names = Cell::new(&[][..]);
    // Deserialization always fails; only the recorded field names matter.
    let _ = T::deserialize(FieldWalker { path, names: &names });
    names.get()
}

/// Descends a path through options, lists and maps, and records the fields of the struct at its end.
#[derive(Clone, Copy)]
struct FieldWalker<'a> {
    path: &'a [&'static str],
    names: &'a Cell<Names>,
}

impl<'de> Deserializer<'de> for FieldWalker<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no structure"))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Result<V::Value, Error> {
        match self.path {
            [] => {
                self.names.set(names);
                Err(Error::custom("the end of the path"))
            }
            [name, path @ ..] => visitor.visit_map(SingleEntry { name: Some(*name), value: Self { path, ..self } }),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SingleEntry { name: Some(""), value: self })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(SingleEntry { name: Some("any"), value: self })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple tuple_struct enum
        identifier ignored_any
    }
}

/// A map or a list with one value.
struct SingleEntry<'a> {
    name: Option<&'static str>,
    value: FieldWalker<'a>,
}

impl<'de> MapAccess<'de> for SingleEntry<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let name: Option<StrDeserializer<'_, Error>> = self.name.take().map(IntoDeserializer::into_deserializer);
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.value)
    }
}

impl<'de> SeqAccess<'de> for SingleEntry<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.name.take().map(|_| seed.deserialize(self.value)).transpose()
    }
}

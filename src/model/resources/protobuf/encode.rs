//! Encodes JSON as protobuf messages in one pass over the text, without building a value tree.

use super::layout::{FieldNumber, Layout};
use super::schema_union::{SchemaOr, UnionSeed};
use super::wire::{kind, prefix_length, put_bytes, put_tag, put_varint};
use super::writer::{Framing, Writer};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::schema::{Fields, Shape};
use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// Go's zero time (the start of year 1), in Unix seconds.
pub(super) const GO_ZERO_TIME: i64 = -62_135_596_800;

/// The precision of a `Time` and of a `MicroTime`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    Seconds,
    Microseconds,
}

/// Encodes an object of the given type, byte for byte as upstream does.
///
/// # Errors
///
/// The JSON does not match the type.
pub(super) fn message(shape: &Shape, json: &[u8]) -> Result<Vec<u8>, serde_json::Error> {
    let mut writer = Writer::new(json.len());
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    Message { writer: &mut writer, shape }.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(writer.out)
}

impl Writer {
    /// Writes the fields of a JSON object.
    pub(super) fn fields<'de, A: MapAccess<'de>>(
        &mut self,
        index: usize,
        mut map: A,
        framing: Framing,
    ) -> Result<(), A::Error> {
        let layout = Layout::for_type(index).ok_or_else(|| A::Error::custom("unknown type"))?;
        let frame = self.begin(layout.numbers.len());

        while let Some(position) = map.next_key_seed(FieldName(layout.fields))? {
            let known = position.and_then(|position| {
                Some((position, layout.fields.as_slice().get(position)?, (*layout.numbers.get(position)?)?))
            });
            let Some((position, field, FieldNumber { number, is_wrapped })) = known else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };

            let from = self.out.len();
            let value = Value {
                writer: self,
                shape: &field.shape,
                number,
                wrapped: is_wrapped,
                item: false,
                or: SchemaOr::for_field(field),
            };
            map.next_value_seed(value)?;
            self.record_field(&frame, position, from);
        }

        self.finish(&layout.order, &frame, framing);
        Ok(())
    }
}

/// Starts a map entry with its key. Yields the offset of the entry's content.
struct MapKey<'a> {
    writer: &'a mut Writer,
    number: u32,
}

impl<'de> DeserializeSeed<'de> for MapKey<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for MapKey<'_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<usize, E> {
        let out = &mut self.writer.out;
        put_tag(out, self.number, kind::BYTES);
        let start = out.len();
        put_bytes(out, 1, key.as_bytes());
        Ok(start)
    }
}

/// Resolves a field name to its position in the type; `None` for an unknown field.
struct FieldName<'a>(&'a Fields);

impl<'de> DeserializeSeed<'de> for FieldName<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName<'_> {
    type Value = Option<usize>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.position(name))
    }
}

/// A top-level object, encoded without an enclosing field.
struct Message<'a> {
    writer: &'a mut Writer,
    shape: &'a Shape,
}

impl<'de> DeserializeSeed<'de> for Message<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Message<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        match self.shape {
            Shape::Struct(index) => self.writer.fields(*index, map, Framing::Bare),
            _ => Err(A::Error::custom("a type without fields")),
        }
    }
}

/// A value to encode, and its field number.
pub(super) struct Value<'a> {
    writer: &'a mut Writer,
    shape: &'a Shape,
    number: u32,
    /// Whether the list is wrapped in its own message.
    wrapped: bool,
    /// Whether this is a list item, which counts even if it is `null`.
    item: bool,
    /// The alternative to a schema, for a union type.
    or: Option<SchemaOr>,
}

impl<'a> Value<'a> {
    pub(super) fn item(writer: &'a mut Writer, shape: &'a Shape, number: u32) -> Self {
        Self { writer, shape, number, wrapped: matches!(shape, Shape::List(_)), item: true, or: None }
    }

    fn type_error<E: Error>(&self, actual: &str) -> E {
        E::custom(format!("found {actual}, expected {:?}", self.shape))
    }

    /// Writes a varint. Negative 32-bit numbers are sign-extended to 64 bits.
    fn varint(self, value: i64) {
        put_tag(&mut self.writer.out, self.number, kind::VARINT);
        put_varint(&mut self.writer.out, value.cast_unsigned());
    }

    fn bytes(self, content: &[u8]) {
        put_bytes(&mut self.writer.out, self.number, content);
    }

    fn timestamp<E: Error>(self, text: &str, precision: Precision) -> Result<(), E> {
        let at: jiff::Timestamp = text.parse().map_err(E::custom)?;

        let mut content = Vec::with_capacity(16);
        // For a time before 1970, the fraction counts forward from the preceding second.
        let seconds = at.as_nanosecond().div_euclid(1_000_000_000);
        let nanos = at.as_nanosecond().rem_euclid(1_000_000_000);
        let nanos = if precision == Precision::Microseconds { nanos - nanos % 1000 } else { 0 };
        if seconds != i128::from(GO_ZERO_TIME) || nanos != 0 {
            put_tag(&mut content, 1, kind::VARINT);
            put_varint(&mut content, i64::try_from(seconds).unwrap_or(GO_ZERO_TIME).cast_unsigned());
            put_tag(&mut content, 2, kind::VARINT);
            put_varint(&mut content, u64::try_from(nanos).unwrap_or(0));
        }

        self.bytes(&content);
        Ok(())
    }

    fn int_or_string(self, number: i64, text: Option<&str>) {
        let mut content = vec![1 << 3, u8::from(text.is_some()), 2 << 3];
        put_varint(&mut content, number.cast_unsigned());
        put_bytes(&mut content, 3, text.unwrap_or("").as_bytes());
        self.bytes(&content);
    }

    fn quantity(self, text: &str) {
        let mut content = Vec::with_capacity(text.len() + 2);
        put_bytes(&mut content, 1, text.as_bytes());
        self.bytes(&content);
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if *self.shape != Shape::Any {
            return deserializer.deserialize_any(self);
        }
        if let Some(or) = self.or {
            return UnionSeed { writer: self.writer, or, number: self.number }.deserialize(deserializer);
        }

        // `runtime.RawExtension` and `FieldsV1`: JSON in a field of its own.
        let json = <&RawValue>::deserialize(deserializer)?.get();
        if json != "null" {
            let mut content = Vec::with_capacity(json.len() + 6);
            put_bytes(&mut content, 1, json.as_bytes());
            self.bytes(&content);
        } else if self.item {
            self.bytes(&[]);
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.shape)
    }

    /// `null` is encoded as an absent field.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.shape {
            Shape::Bool => self.varint(value.into()),
            _ => return Err(self.type_error("a boolean")),
        }
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        match self.shape {
            Shape::Int32 | Shape::Int64 => self.varint(value),
            Shape::Number => return self.visit_f64(value as f64),
            Shape::IntOrString => self.int_or_string(value, None),
            Shape::Quantity => self.quantity(&value.to_string()),
            _ => return Err(self.type_error("a number")),
        }
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        match i64::try_from(value) {
            Ok(value) => self.visit_i64(value),
            Err(_) => Err(self.type_error("a number beyond 64 bits")),
        }
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        match self.shape {
            Shape::Number => {
                put_tag(&mut self.writer.out, self.number, kind::FIXED64);
                self.writer.out.extend(value.to_le_bytes());
            }
            Shape::Quantity => self.quantity(&value.to_string()),
            _ => return Err(self.type_error("a fraction")),
        }
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.shape {
            Shape::Text => self.bytes(text.as_bytes()),
            Shape::Bytes => {
                put_tag(&mut self.writer.out, self.number, kind::BYTES);
                let start = self.writer.out.len();
                STANDARD.decode_vec(text, &mut self.writer.out).map_err(E::custom)?;
                prefix_length(&mut self.writer.out, start);
            }
            Shape::Time => return self.timestamp(text, Precision::Seconds),
            Shape::MicroTime => return self.timestamp(text, Precision::Microseconds),
            Shape::Quantity => self.quantity(text),
            Shape::IntOrString => self.int_or_string(0, Some(text)),
            _ => return Err(self.type_error("a string")),
        }

        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Shape::List(shape) = self.shape else {
            return Err(self.type_error("a list"));
        };

        let Self { writer, number, wrapped, .. } = self;
        if wrapped {
            put_tag(&mut writer.out, number, kind::BYTES);
        }

        let start = writer.out.len();
        let number = if wrapped { 1 } else { number };
        while items.next_element_seed(Value::item(&mut *writer, shape, number))?.is_some() {}

        if wrapped {
            prefix_length(&mut writer.out, start);
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { writer, number, shape, or, .. } = self;

        match shape {
            Shape::Struct(index) => {
                put_tag(&mut writer.out, number, kind::BYTES);
                writer.fields(*index, map, Framing::LengthPrefixed)
            }
            Shape::Map(shape) => {
                while let Some(start) = map.next_key_seed(MapKey { writer: &mut *writer, number })? {
                    let wrapped = matches!(**shape, Shape::List(_));
                    map.next_value_seed(Value { writer: &mut *writer, shape, number: 2, wrapped, item: false, or })?;
                    prefix_length(&mut writer.out, start);
                }
                Ok(())
            }
            _ => Err(A::Error::custom(format!("found an object, expected {shape:?}"))),
        }
    }
}

//! The union types of a CRD schema (`JSONSchemaPropsOrArray`, `JSONSchemaPropsOrBool`, `JSONSchemaPropsOrStringArray`).
//! Protobuf has a field for each variant, while JSON has only the value.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1/marshal.go`.

use super::decode::Decoder;
use super::encode::Value;
use super::wire::{Wire, kind, prefix_length, put_bytes, put_tag};
use super::writer::{Framing, Writer};
use super::{FieldError, ProtobufError};
use crate::registry;
use raftsman_apimachinery::schema::{Field, Shape};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::fmt;

const SCHEMA: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

/// The variant of a union that is not a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SchemaOr {
    /// A list of schemas.
    Schemas,
    /// A boolean that allows or forbids any value.
    Bool,
    /// A list of property names.
    Strings,
}

impl SchemaOr {
    /// Returns the union type of a field, or of its map values; `None` for all other fields.
    pub fn for_field(field: &Field) -> Option<Self> {
        match field.facts.shape {
            "JSONSchemaPropsOrArray" => Some(Self::Schemas),
            "JSONSchemaPropsOrBool" => Some(Self::Bool),
            "{}JSONSchemaPropsOrStringArray" => Some(Self::Strings),
            _ => None,
        }
    }
}

pub(super) fn schema() -> Option<&'static Shape> {
    registry::definitions().by_name(SCHEMA)
}

impl Decoder {
    /// Decodes a schema or its alternative.
    pub(super) fn schema_union(&mut self, or: SchemaOr, wire: Wire<'_>) -> Result<serde_json::Value, ProtobufError> {
        let (Wire::Bytes(bytes), Some(schema)) = (wire, schema()) else {
            return Err(self.error(FieldError::WireType));
        };

        let mut single = None;
        let mut many = Vec::new();
        let mut allows = false;
        self.for_each_field(bytes, |this, number, wire| {
            match (or, number, wire) {
                (SchemaOr::Bool, 1, Wire::Varint(value)) => allows = value != 0,
                (SchemaOr::Bool, 2, wire) | (SchemaOr::Schemas | SchemaOr::Strings, 1, wire) => {
                    single = Some(this.value(schema, wire)?)
                }
                (SchemaOr::Schemas, 2, wire) => many.push(this.value(schema, wire)?),
                (SchemaOr::Strings, 2, wire) => many.push(this.text(wire)?.into()),
                _ => {}
            }
            Ok(())
        })?;

        Ok(match (or, single) {
            (_, Some(schema)) if many.is_empty() => schema,
            (SchemaOr::Bool, _) => allows.into(),
            _ => many.into(),
        })
    }
}

/// Encodes a schema or its alternative as a field.
pub(super) struct UnionSeed<'a> {
    pub writer: &'a mut Writer,
    pub or: SchemaOr,
    pub number: u32,
}

impl<'de> DeserializeSeed<'de> for UnionSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for UnionSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a schema or {:?}", self.or)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, allows: bool) -> Result<(), E> {
        if self.or != SchemaOr::Bool {
            return Err(E::custom("expected a schema, found a boolean"));
        }
        put_bytes(&mut self.writer.out, self.number, &[1 << 3, allows.into()]);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { writer, or, number } = self;
        let shape = match or {
            SchemaOr::Schemas => schema(),
            SchemaOr::Strings => Some(&Shape::Text),
            SchemaOr::Bool => None,
        };
        let shape = shape.ok_or_else(|| A::Error::custom("expected a schema, found a list"))?;

        put_tag(&mut writer.out, number, kind::BYTES);
        let start = writer.out.len();
        while items.next_element_seed(Value::item(&mut *writer, shape, 2))?.is_some() {}
        prefix_length(&mut writer.out, start);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Self { writer, or, number } = self;
        let Some(Shape::Struct(index)) = schema() else {
            return Err(A::Error::custom("the JSONSchemaProps type is not registered"));
        };

        put_tag(&mut writer.out, number, kind::BYTES);
        let start = writer.out.len();

        let number = if or == SchemaOr::Bool {
            writer.out.extend([1 << 3, 1]);
            2
        } else {
            1
        };
        put_tag(&mut writer.out, number, kind::BYTES);
        writer.fields(*index, map, Framing::LengthPrefixed)?;

        prefix_length(&mut writer.out, start);
        Ok(())
    }
}

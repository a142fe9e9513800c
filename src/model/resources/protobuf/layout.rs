//! The wire layout of struct types: field numbers, order and zero values.

use super::wire::{kind, put_bytes, put_tag, put_varint};
use crate::registry;
use raftsman_apimachinery::schema::{Field, Fields, Shape, Struct, facts};
use std::sync::OnceLock;

/// The meaning of a field number in a message.
#[derive(Debug)]
pub(super) enum Slot {
    /// A field of the type, by its position among the type's fields.
    Field {
        position: usize,
        /// The bytes to write when the object lacks the field. Go encodes non-pointer fields even when they are empty.
        absent: Box<[u8]>,
    },
    /// An embedded message, whose fields are inlined in JSON.
    Embedded(FieldOrder),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct FieldNumber {
    /// Within the message that holds the field.
    pub number: u32,
    /// Whether the field's list is wrapped in its own message.
    pub is_wrapped: bool,
}

/// The wire layout of a struct type.
#[derive(Debug)]
pub(super) struct Layout {
    pub fields: &'static Fields,
    /// By field position. `None` for a field that protobuf lacks.
    pub numbers: Vec<Option<FieldNumber>>,
    pub order: FieldOrder,
}

impl Layout {
    /// Returns the layout of a struct type, built on first use.
    pub fn for_type(index: usize) -> Option<&'static Self> {
        static ALL: OnceLock<Vec<OnceLock<Layout>>> = OnceLock::new();
        let all = ALL.get_or_init(|| facts::all().iter().map(|_| OnceLock::new()).collect());
        let definition = registry::definitions().get(index)?;

        Some(all.get(index)?.get_or_init(|| {
            let number = |field: &Field| {
                Some(FieldNumber {
                    number: field.facts.protobuf_numbers().last()?,
                    is_wrapped: field.facts.is_wrapped(),
                })
            };
            let numbers = definition.fields.as_slice().iter().map(number).collect();
            Self { fields: &definition.fields, numbers, order: FieldOrder::new(definition) }
        }))
    }
}

/// The fields of a message in ascending number order, as upstream writes them.
#[derive(Debug, Default)]
pub(super) struct FieldOrder(Vec<(u32, Slot)>);

impl FieldOrder {
    fn new(definition: &Struct) -> Self {
        let mut order = Self::default();
        for (position, field) in definition.fields.as_slice().iter().enumerate() {
            let numbers: Vec<u32> = field.facts.protobuf_numbers().collect();
            if let Some(last) = numbers.last() {
                order.insert(&numbers, Slot::Field { position, absent: encode_absent(field, *last).into() });
            }
        }

        order.sort();
        order
    }

    /// Inserts a slot at a path of field numbers; all but the last number name embedded messages.
    fn insert(&mut self, numbers: &[u32], slot: Slot) {
        match numbers {
            [] => {}
            [number] => self.0.push((*number, slot)),
            [outer, inner @ ..] => {
                let existing = self.0.iter().position(|(number, _)| number == outer);
                let position = existing.unwrap_or_else(|| {
                    self.0.push((*outer, Slot::Embedded(Self::default())));
                    self.0.len() - 1
                });

                if let Some((_, Slot::Embedded(order))) = self.0.get_mut(position) {
                    order.insert(inner, slot);
                }
            }
        }
    }

    fn sort(&mut self) {
        self.0.sort_unstable_by_key(|(number, _)| *number);
        for (_, slot) in &mut self.0 {
            if let Slot::Embedded(inner) = slot {
                inner.sort();
            }
        }
    }

    /// Looks up a field number; `None` if it is unknown.
    pub fn slot(&self, number: u32) -> Option<&Slot> {
        let at = self.0.binary_search_by_key(&number, |(candidate, _)| *candidate).ok()?;
        self.0.get(at).map(|(_, slot)| slot)
    }

    pub fn slots(&self) -> &[(u32, Slot)] {
        &self.0
    }

    /// Writes the message of an object with no fields set.
    fn write_empty(&self, out: &mut Vec<u8>) {
        for (number, slot) in &self.0 {
            match slot {
                Slot::Field { absent, .. } => out.extend_from_slice(absent),
                Slot::Embedded(inner) => {
                    let mut content = Vec::new();
                    inner.write_empty(&mut content);
                    put_bytes(out, *number, &content);
                }
            }
        }
    }
}

fn encode_absent(field: &Field, number: u32) -> Vec<u8> {
    let mut out = Vec::new();
    if !field.by_value {
        return out;
    }

    match &field.shape {
        Shape::Bytes | Shape::List(_) | Shape::Map(_) => {}
        Shape::Bool | Shape::Int32 | Shape::Int64 => {
            put_tag(&mut out, number, kind::VARINT);
            put_varint(&mut out, 0);
        }
        Shape::Number => {
            put_tag(&mut out, number, kind::FIXED64);
            out.extend([0; 8]);
        }
        Shape::Text | Shape::Time | Shape::MicroTime | Shape::Any => put_bytes(&mut out, number, &[]),
        Shape::Quantity => put_bytes(&mut out, number, b"\x0a\x010"),
        Shape::IntOrString => put_bytes(&mut out, number, &[1 << 3, 0, 2 << 3, 0, 3 << 3 | 2, 0]),
        Shape::Struct(index) => {
            let mut content = Vec::new();
            if let Some(layout) = Layout::for_type(*index) {
                layout.order.write_empty(&mut content);
            }
            put_bytes(&mut out, number, &content);
        }
    }

    out
}

//! Decodes protobuf messages into the equivalent JSON.

use super::encode::{GO_ZERO_TIME, Precision};
use super::layout::{FieldOrder, Layout, Slot};
use super::schema_union::SchemaOr;
use super::wire::{self, Wire};
use super::{FieldError, ProtobufError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::bounds::truncated;
use raftsman_apimachinery::schema::{Field, Fields, Shape};
use raftsman_apimachinery::time;
use serde_json::{Map, Value};

/// Deeper than any built-in type that is not recursive.
const MAX_DEPTH: usize = 64;

/// The earliest time that RFC 3339 can represent, in Unix seconds.
const YEAR_0: i64 = -62_167_219_200;

/// Decodes messages, tracking the field path for error messages.
#[derive(Default)]
pub(super) struct Decoder {
    path: String,
    depth: usize,
    fields_left: Option<usize>,
}

impl Decoder {
    pub fn within(max_fields: usize) -> Self {
        Self { fields_left: Some(max_fields), ..Self::default() }
    }

    fn charge(&mut self, fields: usize) -> Result<(), ProtobufError> {
        if let Some(left) = self.fields_left {
            self.fields_left = Some(left.checked_sub(fields).ok_or_else(|| self.error(FieldError::TooManyFields))?);
        }

        Ok(())
    }

    /// Decodes an object of the given type.
    pub fn object(&mut self, shape: &Shape, bytes: &[u8]) -> Result<Value, ProtobufError> {
        self.value(shape, Wire::Bytes(bytes))
    }

    pub(super) fn error(&self, source: FieldError) -> ProtobufError {
        let path = if self.path.is_empty() { "the object" } else { &self.path };
        ProtobufError::Field { path: path.to_owned(), source }
    }

    /// Visits the fields of a message in order, stopping at the first error.
    pub(super) fn for_each_field(
        &mut self,
        mut rest: &[u8],
        mut visit: impl FnMut(&mut Self, u32, Wire<'_>) -> Result<(), ProtobufError>,
    ) -> Result<(), ProtobufError> {
        while !rest.is_empty() {
            let (number, wire) = wire::field(&mut rest).ok_or_else(|| self.error(FieldError::Truncated))?;
            self.charge(1)?;
            visit(self, number, wire)?;
        }
        Ok(())
    }

    fn with_path<T>(&mut self, step: impl FnOnce(&mut String), read: impl FnOnce(&mut Self) -> T) -> T {
        let mark = self.path.len();
        step(&mut self.path);
        let read = read(self);
        self.path.truncate(mark);
        read
    }

    /// Decodes the fields listed in `plan` into the JSON of a struct.
    fn fields(
        &mut self,
        fields: &Fields,
        plan: &FieldOrder,
        bytes: &[u8],
        out: &mut Map<String, Value>,
    ) -> Result<(), ProtobufError> {
        self.for_each_field(bytes, |this, number, wire| match (plan.slot(number), wire) {
            (Some(Slot::Embedded(inner)), Wire::Bytes(bytes)) => this.fields(fields, inner, bytes, out),
            (Some(Slot::Embedded(_)), _) => Err(this.error(FieldError::WireType)),
            (Some(Slot::Field { position, .. }), wire) => match fields.as_slice().get(*position) {
                Some(field) => this.field(field, wire, out),
                None => Ok(()),
            },
            // Unknown fields are ignored.
            (None, _) => Ok(()),
        })
    }

    fn field(&mut self, field: &Field, wire: Wire<'_>, out: &mut Map<String, Value>) -> Result<(), ProtobufError> {
        let step = |path: &mut String| {
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(field.name);
        };
        let or = SchemaOr::for_field(field);

        self.with_path(step, |this| {
            match &field.shape {
                Shape::List(inner) if !field.facts.is_wrapped() => {
                    if let Value::Array(list) = out.entry(field.name).or_insert_with(|| Value::Array(Vec::new())) {
                        this.items(inner, wire, list)?;
                    }
                }
                Shape::Map(inner) => {
                    let (key, value) = this.entry(inner, or, wire)?;
                    if let Value::Object(map) = out.entry(field.name).or_insert_with(|| Value::Object(Map::new())) {
                        map.insert(key, value);
                    }
                }
                shape => {
                    let value = this.value_or(shape, or, wire)?;
                    if !is_unset(field, &value) {
                        out.insert(field.name.to_owned(), value);
                    }
                }
            }
            Ok(())
        })
    }

    /// Decodes one list item, or several from a packed field.
    fn items(&mut self, shape: &Shape, wire: Wire<'_>, list: &mut Vec<Value>) -> Result<(), ProtobufError> {
        if let (Shape::Int32 | Shape::Int64 | Shape::Bool, Wire::Bytes(mut packed)) = (shape, wire) {
            while !packed.is_empty() {
                let number = wire::varint(&mut packed).ok_or_else(|| self.error(FieldError::Truncated))?;
                self.charge(1)?;
                list.push(self.value(shape, Wire::Varint(number))?);
            }
            return Ok(());
        }

        let index = list.len();
        let step = |path: &mut String| path.push_str(&format!("[{index}]"));
        list.push(self.with_path(step, |this| this.value(shape, wire))?);
        Ok(())
    }

    /// Decodes a map entry.
    fn entry(&mut self, shape: &Shape, or: Option<SchemaOr>, wire: Wire<'_>) -> Result<(String, Value), ProtobufError> {
        let Wire::Bytes(bytes) = wire else {
            return Err(self.error(FieldError::WireType));
        };

        let mut key = String::new();
        let mut value = None;
        self.for_each_field(bytes, |this, number, wire| {
            match (number, wire) {
                (1, wire) => key = this.text(wire)?,
                (2, wire) => {
                    let step = |path: &mut String| path.extend(["[", truncated(&key), "]"]);
                    value = Some(this.with_path(step, |this| this.value_or(shape, or, wire))?);
                }
                _ => {}
            }
            Ok(())
        })?;

        let value = match (value, shape) {
            (Some(value), _) => value,
            (None, Shape::Int32 | Shape::Int64 | Shape::Bool) => self.value(shape, Wire::Varint(0))?,
            (None, _) => self.value_or(shape, or, Wire::Bytes(&[]))?,
        };
        Ok((key, value))
    }

    pub(super) fn text(&self, wire: Wire<'_>) -> Result<String, ProtobufError> {
        match wire {
            Wire::Bytes(bytes) => {
                std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| self.error(FieldError::Utf8))
            }
            _ => Err(self.error(FieldError::WireType)),
        }
    }

    fn value_or(&mut self, shape: &Shape, or: Option<SchemaOr>, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        match or {
            Some(or) => self.schema_union(or, wire),
            None => self.value(shape, wire),
        }
    }

    pub(super) fn value(&mut self, shape: &Shape, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        if self.depth >= MAX_DEPTH {
            return Err(self.error(FieldError::Depth));
        }
        self.depth += 1;
        let value = self.decode_value(shape, wire);
        self.depth -= 1;
        value
    }

    fn decode_value(&mut self, shape: &Shape, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        Ok(match (shape, wire) {
            (Shape::Struct(index), Wire::Bytes(bytes)) => {
                let mut out = Map::new();
                if let Some(layout) = Layout::for_type(*index) {
                    self.fields(layout.fields, &layout.order, bytes, &mut out)?;
                }

                Value::Object(out)
            }
            (Shape::Text, wire) => self.text(wire)?.into(),
            (Shape::Bytes, Wire::Bytes(bytes)) => STANDARD.encode(bytes).into(),
            (Shape::Bool, Wire::Varint(number)) => (number != 0).into(),
            // Negative numbers are written as 64 bits, in two's complement.
            (Shape::Int32, Wire::Varint(number)) => (number as i32).into(),
            (Shape::Int64, Wire::Varint(number)) => number.cast_signed().into(),
            (Shape::Number, Wire::Fixed64(bits)) => number(f64::from_bits(bits)),
            (Shape::Time, Wire::Bytes(bytes)) => self.timestamp(bytes, Precision::Seconds)?,
            (Shape::MicroTime, Wire::Bytes(bytes)) => self.timestamp(bytes, Precision::Microseconds)?,
            (Shape::Quantity, Wire::Bytes(bytes)) => match self.first_field(bytes)? {
                Some(wire) => self.text(wire)?.into(),
                None => "0".into(),
            },
            (Shape::IntOrString, Wire::Bytes(bytes)) => self.int_or_string(bytes)?,
            // `runtime.RawExtension` and `FieldsV1`: JSON in a field of its own.
            (Shape::Any, Wire::Bytes(bytes)) => match self.first_field(bytes)? {
                Some(Wire::Bytes(json)) if !json.is_empty() => {
                    self.charge(json.iter().filter(|byte| matches!(**byte, b',' | b'[' | b'{')).count())?;
                    serde_json::from_slice(json).map_err(|error| self.error(FieldError::Json(error)))?
                }
                _ => Value::Null,
            },
            // A list inside a map or a wrapper message: its items are field 1.
            (Shape::List(inner), Wire::Bytes(bytes)) => {
                let mut list = Vec::new();
                self.for_each_field(
                    bytes,
                    |this, number, wire| {
                        if number == 1 { this.items(inner, wire, &mut list) } else { Ok(()) }
                    },
                )?;

                Value::Array(list)
            }
            _ => return Err(self.error(FieldError::WireType)),
        })
    }

    /// Returns field 1 of a message.
    fn first_field<'b>(&self, mut rest: &'b [u8]) -> Result<Option<Wire<'b>>, ProtobufError> {
        let mut last = None;
        while !rest.is_empty() {
            let (number, wire) = wire::field(&mut rest).ok_or_else(|| self.error(FieldError::Truncated))?;
            if number == 1 {
                last = Some(wire);
            }
        }

        Ok(last)
    }

    fn timestamp(&mut self, bytes: &[u8], precision: Precision) -> Result<Value, ProtobufError> {
        let mut seconds = 0;
        let mut nanos = 0;
        self.for_each_field(bytes, |_, number, wire| {
            match (number, wire) {
                (1, Wire::Varint(number)) => seconds = number.cast_signed(),
                (2, Wire::Varint(number)) => nanos = number.cast_signed(),
                _ => {}
            }
            Ok(())
        })?;

        // A `Time` has only seconds; any nanoseconds are ignored.
        let nanos = if precision == Precision::Microseconds { i32::try_from(nanos).unwrap_or(-1) } else { 0 };

        // An unset time is either empty or Go's zero time, the start of year 1.
        if bytes.is_empty() || seconds == GO_ZERO_TIME && nanos == 0 {
            return Ok(Value::Null);
        }

        let representable = seconds >= YEAR_0 && nanos >= 0;
        let at = jiff::Timestamp::new(seconds, nanos)
            .ok()
            .filter(|_| representable)
            .ok_or_else(|| self.error(FieldError::Time))?;

        Ok(match precision {
            Precision::Seconds => time::format_seconds(at).into(),
            Precision::Microseconds => time::format_micros(at).into(),
        })
    }

    fn int_or_string(&mut self, bytes: &[u8]) -> Result<Value, ProtobufError> {
        let mut is_text = false;
        let mut number = 0_i32;
        let mut text = String::new();

        self.for_each_field(bytes, |this, field, wire| {
            match (field, wire) {
                (1, Wire::Varint(kind)) => is_text = kind == 1,
                (2, Wire::Varint(value)) => number = value as i32,
                (3, wire) => text = this.text(wire)?,
                _ => {}
            }
            Ok(())
        })?;

        Ok(if is_text { text.into() } else { number.into() })
    }
}

/// Whether a value is a zero that counts as unset. Go encodes non-pointer fields even when they were never set.
fn is_unset(field: &Field, value: &Value) -> bool {
    match value {
        Value::Null => true,
        _ if field.keeps_zero => false,
        Value::String(text) => text.is_empty(),
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty() && field.shape != Shape::Any,
    }
}

/// Converts to a JSON number, writing whole numbers without a fraction.
fn number(value: f64) -> Value {
    // 2^53. Above it, an `f64` cannot represent every integer.
    const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() < MAX_EXACT_INTEGER { (value as i64).into() } else { value.into() }
}

//! Messages into the JSON that the client could have sent instead.

use super::alternative::Or;
use super::encode::GO_ZERO_TIME;
use super::plan::{Layout, Plan, Slot};
use super::wire::{self, Wire};
use super::{Fault, ProtobufError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::bounds::truncated;
use raftsman_api::schema::{Field, Fields, Shape};
use raftsman_api::time;
use serde_json::{Map, Value};

/// Deeper than any built-in type but those that hold themselves.
const DEEPEST: usize = 64;

/// RFC 3339 has no earlier times.
const YEAR_0: i64 = -62_167_219_200;

/// Reads messages. It holds where it is, for those who sent what it cannot read.
#[derive(Default)]
pub(super) struct Reader {
    path: String,
    depth: usize,
}

impl Reader {
    /// An object of a type.
    pub fn object(&mut self, shape: &Shape, bytes: &[u8]) -> Result<Value, ProtobufError> {
        self.value(shape, Wire::Bytes(bytes))
    }

    pub(super) fn fault(&self, fault: Fault) -> ProtobufError {
        ProtobufError::At(if self.path.is_empty() { "the object".to_owned() } else { self.path.clone() }, fault)
    }

    /// The fields of a message, in order. After an error there are no more.
    pub(super) fn each(
        &mut self,
        mut rest: &[u8],
        mut take: impl FnMut(&mut Self, u32, Wire<'_>) -> Result<(), ProtobufError>,
    ) -> Result<(), ProtobufError> {
        while !rest.is_empty() {
            let (number, wire) = wire::field(&mut rest).ok_or_else(|| self.fault(Fault::Cut))?;
            take(self, number, wire)?;
        }
        Ok(())
    }

    fn within<T>(&mut self, step: impl FnOnce(&mut String), read: impl FnOnce(&mut Self) -> T) -> T {
        let mark = self.path.len();
        step(&mut self.path);
        let read = read(self);
        self.path.truncate(mark);
        read
    }

    /// Reads the fields that `plan` numbers into the JSON of a struct.
    fn fields(
        &mut self,
        fields: &Fields,
        plan: &Plan,
        bytes: &[u8],
        out: &mut Map<String, Value>,
    ) -> Result<(), ProtobufError> {
        self.each(bytes, |this, number, wire| match (plan.slot(number), wire) {
            (Some(Slot::Embedded(inner)), Wire::Bytes(bytes)) => this.fields(fields, inner, bytes, out),
            (Some(Slot::Embedded(_)), _) => Err(this.fault(Fault::Kind)),
            (Some(Slot::Field { place, .. }), wire) => match fields.as_slice().get(*place) {
                Some(field) => this.field(field, wire, out),
                None => Ok(()),
            },
            // A field that this version does not know.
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
        let or = Or::of(field);
        self.within(step, |this| {
            match &field.shape {
                Shape::List(inner) if !field.facts.wrapped() => {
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
                    if !unset(field, &value) {
                        out.insert(field.name.to_owned(), value);
                    }
                }
            }
            Ok(())
        })
    }

    /// One item, or several numbers packed into one field.
    fn items(&mut self, shape: &Shape, wire: Wire<'_>, list: &mut Vec<Value>) -> Result<(), ProtobufError> {
        if let (Shape::Int32 | Shape::Int64 | Shape::Bool, Wire::Bytes(mut packed)) = (shape, wire) {
            while !packed.is_empty() {
                let number = wire::varint(&mut packed).ok_or_else(|| self.fault(Fault::Cut))?;
                list.push(self.value(shape, Wire::Varint(number))?);
            }
            return Ok(());
        }
        let index = list.len();
        let step = |path: &mut String| path.push_str(&format!("[{index}]"));
        list.push(self.within(step, |this| this.value(shape, wire))?);
        Ok(())
    }

    /// An entry of a map.
    fn entry(&mut self, shape: &Shape, or: Option<Or>, wire: Wire<'_>) -> Result<(String, Value), ProtobufError> {
        let Wire::Bytes(bytes) = wire else {
            return Err(self.fault(Fault::Kind));
        };
        let (mut key, mut value) = (String::new(), None);
        self.each(bytes, |this, number, wire| {
            match (number, wire) {
                (1, wire) => key = this.text(wire)?,
                (2, wire) => {
                    let step = |path: &mut String| path.extend(["[", truncated(&key), "]"]);
                    value = Some(this.within(step, |this| this.value_or(shape, or, wire))?);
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
            Wire::Bytes(bytes) => std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| self.fault(Fault::Utf8)),
            _ => Err(self.fault(Fault::Kind)),
        }
    }

    fn value_or(&mut self, shape: &Shape, or: Option<Or>, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        match or {
            Some(or) => self.alternative(or, wire),
            None => self.value(shape, wire),
        }
    }

    pub(super) fn value(&mut self, shape: &Shape, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        if self.depth >= DEEPEST {
            return Err(self.fault(Fault::Depth));
        }
        self.depth += 1;
        let value = self.shallow(shape, wire);
        self.depth -= 1;
        value
    }

    fn shallow(&mut self, shape: &Shape, wire: Wire<'_>) -> Result<Value, ProtobufError> {
        Ok(match (shape, wire) {
            (Shape::Struct(index), Wire::Bytes(bytes)) => {
                let mut out = Map::new();
                if let Some(layout) = Layout::of(*index) {
                    self.fields(layout.fields, &layout.plan, bytes, &mut out)?;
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
            (Shape::Time, Wire::Bytes(bytes)) => self.instant(bytes, false)?,
            (Shape::MicroTime, Wire::Bytes(bytes)) => self.instant(bytes, true)?,
            (Shape::Quantity, Wire::Bytes(bytes)) => match self.first(bytes)? {
                Some(wire) => self.text(wire)?.into(),
                None => "0".into(),
            },
            (Shape::IntOrString, Wire::Bytes(bytes)) => self.int_or_string(bytes)?,
            // `runtime.RawExtension` and `FieldsV1`: JSON in a field of its own.
            (Shape::Any, Wire::Bytes(bytes)) => match self.first(bytes)? {
                Some(Wire::Bytes(json)) if !json.is_empty() => {
                    serde_json::from_slice(json).map_err(|error| self.fault(Fault::Json(error.to_string())))?
                }
                _ => Value::Null,
            },
            // A list within a map or a message of its own: its items are field 1.
            (Shape::List(inner), Wire::Bytes(bytes)) => {
                let mut list = Vec::new();
                self.each(
                    bytes,
                    |this, number, wire| {
                        if number == 1 { this.items(inner, wire, &mut list) } else { Ok(()) }
                    },
                )?;
                Value::Array(list)
            }
            _ => return Err(self.fault(Fault::Kind)),
        })
    }

    /// Field 1 of a message.
    fn first<'b>(&self, mut rest: &'b [u8]) -> Result<Option<Wire<'b>>, ProtobufError> {
        let mut found = None;
        while !rest.is_empty() {
            let (number, wire) = wire::field(&mut rest).ok_or_else(|| self.fault(Fault::Cut))?;
            if number == 1 {
                found = Some(wire);
            }
        }
        Ok(found)
    }

    fn instant(&mut self, bytes: &[u8], micros: bool) -> Result<Value, ProtobufError> {
        let (mut seconds, mut nanos) = (0, 0);
        self.each(bytes, |_, number, wire| {
            match (number, wire) {
                (1, Wire::Varint(number)) => seconds = number.cast_signed(),
                (2, Wire::Varint(number)) => nanos = number.cast_signed(),
                _ => {}
            }
            Ok(())
        })?;
        // Seconds are all that a `Time` has, of whatever stands there.
        let nanos = if micros { i32::try_from(nanos).unwrap_or(-1) } else { 0 };
        // A time that was not set: nothing, or the beginning of the year 1.
        if bytes.is_empty() || seconds == GO_ZERO_TIME && nanos == 0 {
            return Ok(Value::Null);
        }
        let writable = seconds >= YEAR_0 && nanos >= 0;
        let at =
            jiff::Timestamp::new(seconds, nanos).ok().filter(|_| writable).ok_or_else(|| self.fault(Fault::Time))?;
        Ok(if micros { time::micros(at) } else { time::seconds(at) }.into())
    }

    fn int_or_string(&mut self, bytes: &[u8]) -> Result<Value, ProtobufError> {
        let (mut is_text, mut number, mut text) = (false, 0_i32, String::new());
        self.each(bytes, |this, field, wire| {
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

/// Go writes what its types hold by value also when nobody has set it.
fn unset(field: &Field, value: &Value) -> bool {
    match value {
        Value::Null => true,
        _ if field.keeps_zero => false,
        Value::String(text) => text.is_empty(),
        Value::Bool(said) => !said,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty() && field.shape != Shape::Any,
    }
}

/// As JSON has it: a whole number is written without a fraction.
fn number(value: f64) -> Value {
    // Above that not every whole number can be told from its neighbours.
    const WHOLE: f64 = 9_007_199_254_740_992.0;
    if value.fract() == 0.0 && value.abs() < WHOLE { (value as i64).into() } else { value.into() }
}

//! Encodes JSON as CBOR. Only the schemas of built-in kinds distinguish binary data from text.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/runtime/serializer/cbor/internal/modes/encode.go`.

use crate::registry;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use half::f16;
use minicbor::data::{IanaTag, Tag};
use raftsman_apimachinery::schema::Shape;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::convert::Infallible;

/// The tag by which Kubernetes clients recognize CBOR.
const SELF_DESCRIBED: Tag = Tag::new(55799);

type Encoder = minicbor::Encoder<Vec<u8>>;
type EncodeResult = Result<(), minicbor::encode::Error<Infallible>>;

fn encode_to_vec(write: impl FnOnce(&mut Encoder) -> EncodeResult) -> Vec<u8> {
    let mut out = Encoder::new(Vec::new());
    // Writing to a vector does not fail.
    let _ = write(&mut out);
    out.into_writer()
}

/// Encodes an object's JSON as a response body.
pub fn body(json: &[u8]) -> Bytes {
    encode_to_vec(|out| encode_object(out.tag(SELF_DESCRIBED)?, json)).into()
}

/// Encodes an object as a list item.
pub fn item(json: &[u8]) -> Bytes {
    encode_to_vec(|out| encode_object(out, json)).into()
}

/// Encodes the start of a list with `items` items. The items follow; there is no trailer.
pub fn list_head(version: &str, kind: &str, metadata: &Value, items: usize) -> Bytes {
    let head = encode_to_vec(|out| {
        out.tag(SELF_DESCRIBED)?.map(4)?.bytes(b"kind")?.bytes(kind.as_bytes())?;
        out.bytes(b"apiVersion")?.bytes(version.as_bytes())?;
        encode_value(out.bytes(b"metadata")?, metadata, None)?;
        out.bytes(b"items")?.array(items as u64)?.ok()
    });
    head.into()
}

/// Encodes a watch event. `object` is a complete encoded body.
pub fn event(event_type: &str, object: &[u8]) -> Bytes {
    let mut event = encode_to_vec(|out| {
        out.tag(SELF_DESCRIBED)?.map(2)?.bytes(b"type")?.bytes(event_type.as_bytes())?.bytes(b"object")?.ok()
    });
    event.extend_from_slice(object);
    event.into()
}

fn encode_object(out: &mut Encoder, json: &[u8]) -> EncodeResult {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let version = object.text("apiVersion");
    let (group, version) = version.rsplit_once('/').unwrap_or(("", version));
    encode_value(out, &object, registry::definitions().by_kind(group, version, object.text("kind")))
}

fn encode_value(out: &mut Encoder, json: &Value, shape: Option<&Shape>) -> EncodeResult {
    match json {
        Value::Null => out.null()?.ok(),
        Value::Bool(flag) => out.bool(*flag)?.ok(),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => out.i64(integer)?.ok(),
            None => encode_float(out, number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => match (shape == Some(&Shape::Bytes)).then(|| STANDARD.decode(text)) {
            Some(Ok(data)) => out.tag(IanaTag::ToBase64)?.bytes(&data)?.ok(),
            _ => out.bytes(text.as_bytes())?.ok(),
        },
        Value::Array(items) => {
            let shape = if let Some(Shape::List(element)) = shape { Some(&**element) } else { None };
            out.array(items.len() as u64)?;
            items.iter().try_for_each(|item| encode_value(out, item, shape))
        }
        Value::Object(entries) => {
            out.map(entries.len() as u64)?;
            let mut entries = entries.iter();
            entries
                .try_for_each(|(key, entry)| encode_value(out.bytes(key.as_bytes())?, entry, field_shape(shape, key)))
        }
    }
}

fn field_shape<'a>(shape: Option<&'a Shape>, key: &str) -> Option<&'a Shape> {
    match shape? {
        Shape::Map(element) => Some(element),
        Shape::Struct(index) => Some(&registry::definitions().get(*index)?.fields.get(key)?.shape),
        _ => None,
    }
}

/// Uses the shortest lossless encoding.
fn encode_float(out: &mut Encoder, number: f64) -> EncodeResult {
    let single = number as f32;
    if f16::from_f64(number).to_f64() == number {
        out.f16(single)?.ok()
    } else if f64::from(single) == number {
        out.f32(single)?.ok()
    } else {
        out.f64(number)?.ok()
    }
}

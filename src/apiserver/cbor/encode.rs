//! From JSON to CBOR. Only the types of built-in kinds tell binary data from text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use half::f16;
use minicbor::data::{IanaTag, Tag};
use raftsman_api::registry;
use raftsman_api::schema::Shape;
use raftsman_api::value::At;
use serde_json::Value;
use std::convert::Infallible;

/// Says of what follows only that it is CBOR: Kubernetes' clients know it by that.
const SELF_DESCRIBED: Tag = Tag::new(55799);

type Encoder = minicbor::Encoder<Vec<u8>>;
type Written = Result<(), minicbor::encode::Error<Infallible>>;

fn written(write: impl FnOnce(&mut Encoder) -> Written) -> Vec<u8> {
    let mut out = Encoder::new(Vec::new());
    // Writing to a vector does not fail.
    let _ = write(&mut out);
    out.into_writer()
}

/// An object's JSON as a body.
pub(crate) fn body(json: &[u8]) -> Bytes {
    written(|out| whole(out.tag(SELF_DESCRIBED)?, json)).into()
}

/// An object as it stands in a list.
pub(crate) fn item(json: &[u8]) -> Bytes {
    written(|out| whole(out, json)).into()
}

/// What stands before so many items in a list. Nothing stands after them.
pub(crate) fn list_head(version: &str, kind: &str, metadata: &Value, items: usize) -> Bytes {
    let head = written(|out| {
        out.tag(SELF_DESCRIBED)?.map(4)?.bytes(b"kind")?.bytes(kind.as_bytes())?;
        out.bytes(b"apiVersion")?.bytes(version.as_bytes())?;
        value(out.bytes(b"metadata")?, metadata, None)?;
        out.bytes(b"items")?.array(items as u64)?.ok()
    });
    head.into()
}

/// An event of a watch. `object` is a whole body.
pub(crate) fn event(word: &str, object: &[u8]) -> Bytes {
    let mut event =
        written(|out| out.tag(SELF_DESCRIBED)?.map(2)?.bytes(b"type")?.bytes(word.as_bytes())?.bytes(b"object")?.ok());
    event.extend_from_slice(object);
    event.into()
}

fn whole(out: &mut Encoder, json: &[u8]) -> Written {
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let version = object.text("apiVersion");
    let (group, version) = version.rsplit_once('/').unwrap_or(("", version));
    value(out, &object, registry::definitions().by_kind(group, version, object.text("kind")))
}

fn value(out: &mut Encoder, json: &Value, shape: Option<&Shape>) -> Written {
    match json {
        Value::Null => out.null()?.ok(),
        Value::Bool(truth) => out.bool(*truth)?.ok(),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => out.i64(integer)?.ok(),
            None => float(out, number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => match (shape == Some(&Shape::Bytes)).then(|| STANDARD.decode(text)) {
            Some(Ok(data)) => out.tag(IanaTag::ToBase64)?.bytes(&data)?.ok(),
            _ => out.bytes(text.as_bytes())?.ok(),
        },
        Value::Array(items) => {
            let shape = if let Some(Shape::List(of)) = shape { Some(&**of) } else { None };
            out.array(items.len() as u64)?;
            items.iter().try_for_each(|item| value(out, item, shape))
        }
        Value::Object(entries) => {
            out.map(entries.len() as u64)?;
            let mut entries = entries.iter();
            entries.try_for_each(|(key, entry)| value(out.bytes(key.as_bytes())?, entry, below(shape, key)))
        }
    }
}

fn below<'a>(shape: Option<&'a Shape>, key: &str) -> Option<&'a Shape> {
    match shape? {
        Shape::Map(of) => Some(of),
        Shape::Struct(index) => Some(&registry::definitions().get(*index)?.fields.get(key)?.shape),
        _ => None,
    }
}

/// In the shortest form that loses nothing.
fn float(out: &mut Encoder, number: f64) -> Written {
    let single = number as f32;
    if f16::from_f64(number).to_f64() == number {
        out.f16(single)?.ok()
    } else if f64::from(single) == number {
        out.f32(single)?.ok()
    } else {
        out.f64(number)?.ok()
    }
}

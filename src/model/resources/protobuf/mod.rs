//! The Kubernetes protobuf encoding, which typed Go clients prefer to JSON.
//!
//! A body is `k8s\0` followed by a `runtime.Unknown`: the kind and the message's bytes. Objects are stored as JSON.
//! Conversion in both directions is driven by the type table, so it covers every built-in kind.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/runtime/serializer/protobuf/protobuf.go`.

mod decode;
mod encode;
mod layout;
mod schema_union;
mod wire;
mod writer;

use crate::registry;
use bytes::Bytes;
use decode::Decoder;
use raftsman_apimachinery::schema::Shape;
use serde::Deserialize;
use serde_json::Value;
use wire::{Wire, put_bytes, put_tag, put_varint, varint_size};

pub const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";
/// The content type of a watch, whose events are length-prefixed.
pub const WATCH_CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

const PREFIX: &[u8] = b"k8s\0";
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// Why a body cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum ProtobufError {
    #[error("missing the k8s\\0 prefix")]
    Prefix,
    #[error("unknown kind {kind:?} in {api_version:?}: send JSON instead")]
    UnknownKind { api_version: String, kind: String },
    #[error("{path}: {source}")]
    Field { path: String, source: FieldError },
}

/// Why a field cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum FieldError {
    /// A field is malformed or extends past the end of its message.
    #[error("the message ends within a field")]
    Truncated,
    /// The wire type does not match the field's type.
    #[error("the field has another wire type")]
    WireType,
    #[error("the string is not UTF-8")]
    Utf8,
    #[error("the time is out of range")]
    Time,
    /// Messages are nested deeper than any type allows.
    #[error("nested too deeply")]
    Depth,
    #[error("too many fields and list items; split the object")]
    TooManyFields,
    /// Embedded JSON is invalid.
    #[error("invalid embedded JSON: {0}")]
    Json(#[source] serde_json::Error),
}

/// Decodes a body into JSON.
///
/// # Errors
///
/// The body is malformed, with the path of the invalid field, or its kind is unknown.
pub fn decode(body: &[u8]) -> Result<Value, ProtobufError> {
    decode_within(body, usize::MAX)
}

/// Like [`decode`], but fails as soon as it has read more than `max_fields` fields.
pub fn decode_within(body: &[u8], max_fields: usize) -> Result<Value, ProtobufError> {
    let mut unknown = body.strip_prefix(PREFIX).ok_or(ProtobufError::Prefix)?;

    let mut version = String::new();
    let mut kind = String::new();
    let mut raw = &b""[..];
    let truncated = || ProtobufError::Field { path: "the envelope".to_owned(), source: FieldError::Truncated };
    while !unknown.is_empty() {
        match wire::field(&mut unknown).ok_or_else(truncated)? {
            (1, Wire::Bytes(mut meta)) => {
                while !meta.is_empty() {
                    match wire::field(&mut meta).ok_or_else(truncated)? {
                        (1, Wire::Bytes(text)) => version = String::from_utf8_lossy(text).into_owned(),
                        (2, Wire::Bytes(text)) => kind = String::from_utf8_lossy(text).into_owned(),
                        _ => {}
                    }
                }
            }
            (2, Wire::Bytes(bytes)) => raw = bytes,
            _ => {}
        }
    }

    let Some(shape) = shape(&version, &kind) else {
        return Err(ProtobufError::UnknownKind { api_version: version, kind });
    };

    let mut value = Decoder::within(max_fields).object(shape, raw)?;
    if let Value::Object(map) = &mut value {
        map.insert("apiVersion".to_owned(), version.into());
        map.insert("kind".to_owned(), kind.into());
    }

    Ok(value)
}

/// Returns the type of a kind, or `None` if it has no protobuf schema.
fn shape(version: &str, kind: &str) -> Option<&'static Shape> {
    let (group, version_name) = version.rsplit_once('/').unwrap_or(("", version));
    let definitions = registry::definitions();
    // Options carry the group that they are sent to, and `PartialObjectMetadata` is in no published schema.
    let definition =
        definitions.by_kind(group, version_name, kind).or_else(|| definitions.by_name(&format!("{META}.{kind}")))?;
    matches!(definition, Shape::Struct(_)).then_some(definition)
}

/// Returns the envelope bytes before and after a message of `length` bytes.
fn envelope(version: &str, kind: &str, length: usize) -> (Vec<u8>, &'static [u8]) {
    let mut meta = Vec::with_capacity(version.len() + kind.len() + 4);
    put_bytes(&mut meta, 1, version.as_bytes());
    put_bytes(&mut meta, 2, kind.as_bytes());
    let mut out = PREFIX.to_vec();
    put_bytes(&mut out, 1, &meta);
    put_tag(&mut out, 2, wire::kind::BYTES);
    put_varint(&mut out, length as u64);
    // Empty `contentEncoding` and `contentType` fields.
    (out, &[3 << 3 | 2, 0, 4 << 3 | 2, 0])
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypeMeta {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    kind: String,
}

/// Encodes an object of a built-in kind as a body; `None` if the kind has no protobuf schema.
pub fn body(json: &[u8]) -> Option<Bytes> {
    let TypeMeta { api_version, kind } = serde_json::from_slice(json).ok()?;
    body_as(&api_version, &kind, json)
}

/// Like [`body`], but encodes the object as another kind whose fields it has.
pub fn body_as(version: &str, kind: &str, json: &[u8]) -> Option<Bytes> {
    let message = message(version, kind, json)?;
    let (mut out, tail) = envelope(version, kind, message.len());
    out.reserve_exact(message.len() + tail.len());
    out.extend_from_slice(&message);
    out.extend_from_slice(tail);
    Some(out.into())
}

/// Encodes an object without the envelope, as in lists.
pub fn message(version: &str, kind: &str, json: &[u8]) -> Option<Vec<u8>> {
    match encode::message(shape(version, kind)?, json) {
        Ok(message) => Some(message),
        Err(error) => {
            tracing::error!(version, kind, %error, "failed to encode an object as protobuf; falling back to JSON");
            None
        }
    }
}

/// Encodes a [`message`] as an item of a list.
pub fn list_item(message: &[u8]) -> Bytes {
    let mut item = Vec::with_capacity(message.len() + 6);
    put_bytes(&mut item, 2, message);
    item.into()
}

/// Encodes what precedes and follows the items of a list, which take `items_size` bytes in all. `kind` is the list's
/// kind; `metadata` is its `ListMeta` as JSON.
pub fn list_envelope(version: &str, kind: &str, metadata: &Value, items_size: usize) -> Option<(Bytes, Bytes)> {
    let name = format!("{META}.ListMeta");
    let metadata = encode::message(registry::definitions().by_name(&name)?, metadata.to_string().as_bytes()).ok()?;
    let length = 1 + varint_size(metadata.len() as u64) + metadata.len() + items_size;
    let (mut head, tail) = envelope(version, kind, length);
    put_bytes(&mut head, 1, &metadata);
    Some((head.into(), Bytes::from_static(tail)))
}

/// Encodes a watch event, prefixed with its length as four big-endian bytes. `object` is a complete body.
pub fn event(event_type: &str, object: &[u8]) -> Bytes {
    let mut extension = Vec::with_capacity(object.len() + 6);
    put_bytes(&mut extension, 1, object);
    let mut out = vec![0; 4];
    out.reserve_exact(extension.len() + event_type.len() + 12);
    put_bytes(&mut out, 1, event_type.as_bytes());
    put_bytes(&mut out, 2, &extension);
    let length = u32::try_from(out.len().saturating_sub(4)).unwrap_or(u32::MAX);
    for (slot, byte) in out.iter_mut().zip(length.to_be_bytes()) {
        *slot = byte;
    }
    out.into()
}

/// Strips the length prefix from an [`event`].
pub fn unframed(event: Bytes) -> Bytes {
    event.slice(event.len().min(4)..)
}

#[cfg(test)]
mod tests;

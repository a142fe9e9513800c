//! Kubernetes' protobuf, which typed Go clients prefer to JSON.
//!
//! A body is `k8s\0` and a `runtime.Unknown`: the kind's name and the message's bytes. Objects are stored as JSON; both ways go by the
//! facts of the types, so that every built-in kind is understood.

mod alternative;
mod decode;
mod encode;
mod plan;
mod wire;
mod writer;

use bytes::Bytes;
use decode::Reader;
use raftsman_api::registry;
use raftsman_api::schema::Shape;
use serde::Deserialize;
use serde_json::Value;
use wire::{Wire, put_bytes, put_tag, put_varint, varint_size};

/// Its content type.
pub(crate) const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";
/// That of a watch, whose events have their lengths before them.
pub(crate) const WATCH_CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

const PREFIX: &[u8] = b"k8s\0";
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// What a body is not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtobufError {
    /// It does not begin as one.
    #[error("it does not begin with k8s\\0")]
    Prefix,
    /// Its envelope names no kind that is known.
    #[error("kind {1:?} of {0:?} is not known: send JSON")]
    Kind(String, String),
    /// A place of the object, and what is wrong there.
    #[error("{0}: {1}")]
    At(String, Fault),
}

/// What is wrong at a place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    /// A field goes on after the end of its message, or is none.
    #[error("the message ends within a field")]
    Cut,
    /// Another kind of value than the type has.
    #[error("the field has another wire type")]
    Kind,
    /// A string that is none.
    #[error("the string is not UTF-8")]
    Utf8,
    /// Seconds or nanoseconds beyond what a time has.
    #[error("the time is out of range")]
    Time,
    /// Messages within messages beyond any type's depth.
    #[error("nested too deeply")]
    Depth,
    /// JSON within protobuf.
    #[error("the JSON in it is none: {0}")]
    Json(String),
}

/// Reads a body.
///
/// # Errors
/// It is none, or of a kind that is not known; with the place where it is damaged.
pub(crate) fn decode(body: &[u8]) -> Result<Value, ProtobufError> {
    let mut unknown = body.strip_prefix(PREFIX).ok_or(ProtobufError::Prefix)?;
    let (mut version, mut kind, mut raw) = (String::new(), String::new(), &b""[..]);
    let damaged = || ProtobufError::At("the envelope".to_owned(), Fault::Cut);
    while !unknown.is_empty() {
        match wire::field(&mut unknown).ok_or_else(damaged)? {
            (1, Wire::Bytes(mut meta)) => {
                while !meta.is_empty() {
                    match wire::field(&mut meta).ok_or_else(damaged)? {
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
        return Err(ProtobufError::Kind(version, kind));
    };
    let mut value = Reader::default().object(shape, raw)?;
    if let Value::Object(map) = &mut value {
        map.insert("apiVersion".to_owned(), version.into());
        map.insert("kind".to_owned(), kind.into());
    }
    Ok(value)
}

/// The type of a kind; `None` if there is none that protobuf has.
fn shape(version: &str, kind: &str) -> Option<&'static Shape> {
    let (group, number) = version.rsplit_once('/').unwrap_or(("", version));
    let definitions = registry::definitions();
    // Options are written as of the group that they are for, and metadata alone is in no published schema.
    let found = definitions.by_kind(group, number, kind).or_else(|| definitions.by_name(&format!("{META}.{kind}")))?;
    matches!(found, Shape::Struct(_)).then_some(found)
}

/// The envelope before and after a message of so many bytes.
fn envelope(version: &str, kind: &str, length: usize) -> (Vec<u8>, &'static [u8]) {
    let mut meta = Vec::with_capacity(version.len() + kind.len() + 4);
    put_bytes(&mut meta, 1, version.as_bytes());
    put_bytes(&mut meta, 2, kind.as_bytes());
    let mut out = PREFIX.to_vec();
    put_bytes(&mut out, 1, &meta);
    put_tag(&mut out, 2, wire::kind::BYTES);
    put_varint(&mut out, length as u64);
    // The encoding and the content type of the message, which are empty.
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

/// An object of any built-in kind as a body; `None` for one that protobuf does not have.
pub(crate) fn body(json: &[u8]) -> Option<Bytes> {
    let TypeMeta { api_version, kind } = serde_json::from_slice(json).ok()?;
    body_as(&api_version, &kind, json)
}

/// The same as another kind than its own, of which it has the fields.
pub(crate) fn body_as(version: &str, kind: &str, json: &[u8]) -> Option<Bytes> {
    let message = message(version, kind, json)?;
    let (mut out, tail) = envelope(version, kind, message.len());
    out.reserve_exact(message.len() + tail.len());
    out.extend_from_slice(&message);
    out.extend_from_slice(tail);
    Some(out.into())
}

/// An object's message alone, as it stands in lists.
pub(crate) fn message(version: &str, kind: &str, json: &[u8]) -> Option<Vec<u8>> {
    match encode::message(shape(version, kind)?, json) {
        Ok(message) => Some(message),
        Err(error) => {
            tracing::error!(version, kind, %error, "an object cannot be written as protobuf: it is answered as JSON");
            None
        }
    }
}

/// A list of messages as a body in pieces. `kind` is the list's; `metadata` is its `ListMeta` as JSON.
pub(crate) fn list(version: &str, kind: &str, metadata: &Value, items: Vec<Bytes>) -> Option<Vec<Bytes>> {
    let name = format!("{META}.ListMeta");
    let metadata = encode::message(registry::definitions().by_name(&name)?, metadata.to_string().as_bytes()).ok()?;
    let size = |length: usize| 1 + varint_size(length as u64) + length;
    let length = size(metadata.len()) + items.iter().map(|item| size(item.len())).sum::<usize>();
    let (mut head, tail) = envelope(version, kind, length);
    put_bytes(&mut head, 1, &metadata);
    let mut pieces = Vec::with_capacity(items.len() * 2 + 1);
    for item in items {
        put_tag(&mut head, 2, wire::kind::BYTES);
        put_varint(&mut head, item.len() as u64);
        pieces.push(std::mem::take(&mut head).into());
        pieces.push(item);
    }
    head.extend_from_slice(tail);
    pieces.push(head.into());
    Some(pieces)
}

/// An event of a watch, with its length before it: four bytes, the highest first. `object` is a whole body.
pub(crate) fn event(word: &str, object: &[u8]) -> Bytes {
    let mut extension = Vec::with_capacity(object.len() + 6);
    put_bytes(&mut extension, 1, object);
    let mut out = vec![0; 4];
    out.reserve_exact(extension.len() + word.len() + 12);
    put_bytes(&mut out, 1, word.as_bytes());
    put_bytes(&mut out, 2, &extension);
    let length = u32::try_from(out.len().saturating_sub(4)).unwrap_or(u32::MAX);
    for (place, byte) in out.iter_mut().zip(length.to_be_bytes()) {
        *place = byte;
    }
    out.into()
}

/// An [`event`] without its length.
pub(crate) fn unframed(event: Bytes) -> Bytes {
    event.slice(event.len().min(4)..)
}

#[cfg(test)]
mod tests;

//! CBOR (RFC 8949) as Kubernetes writes and reads it: what JSON can say, with every string as a byte string, and binary data as it
//! is under the tag that says "base64 in JSON". Unlike protobuf it needs no schema, so custom kinds have it too.

mod decode;
mod encode;

pub(crate) use decode::decode;
pub(crate) use encode::{body, event, item, list_head};

/// Its content type.
pub(crate) const CONTENT_TYPE: &str = "application/cbor";
/// That of a watch: one item after the other (RFC 8742).
pub(crate) const WATCH_CONTENT_TYPE: &str = "application/cbor-seq";

#[cfg(test)]
mod tests;

//! CBOR (RFC 8949) as Kubernetes uses it: the JSON data model, with every string encoded as a byte string, and binary
//! data unencoded under the "expected base64" tag. Unlike protobuf it needs no schema, so it works for custom resources
//! too.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/runtime/serializer/cbor/cbor.go`.

mod decode;
mod encode;

pub use decode::{decode, decode_within};
pub use encode::{body, event, item, list_head};

pub const CONTENT_TYPE: &str = "application/cbor";
/// The content type of a watch: a CBOR sequence (RFC 8742).
pub const WATCH_CONTENT_TYPE: &str = "application/cbor-seq";

#[cfg(test)]
mod tests;

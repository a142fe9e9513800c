//! Schemas of the built-in types: a metadata table generated from upstream's published files, and the [`Shape`]s
//! compiled from it.
//!
//! Decoding, strategic merge patch, managed fields, protobuf and OpenAPI all use these schemas.

mod compile;
mod decode;
pub mod facts;
mod fields;
mod merge;
mod path;
mod unknown;

pub use compile::Definitions;
pub use decode::{Decoded, decode};
pub use facts::{FieldFacts, TypeFacts};
pub use fields::Fields;
pub use merge::{FieldRule, ListKind, PatchStrategy, key_default};
pub use unknown::UnknownField;

/// The type of a value in an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Shape {
    /// An object with known fields: an index into [`Definitions::structs`].
    Struct(usize),
    /// An object with arbitrary keys.
    Map(Box<Shape>),
    List(Box<Shape>),
    Text,
    /// A base64 string.
    Bytes,
    /// RFC 3339, written with seconds.
    Time,
    /// RFC 3339, written with microseconds.
    MicroTime,
    Int32,
    Int64,
    Number,
    Bool,
    IntOrString,
    /// A resource quantity.
    Quantity,
    /// Any JSON value.
    Any,
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// The JSON name.
    pub name: &'static str,
    pub shape: Shape,
    pub required: bool,
    /// An empty string, 0 or false is kept, because upstream's Go field is a pointer or is always written.
    pub keeps_zero: bool,
    /// The Go field is not a pointer, so it is present even in an empty object.
    pub by_value: bool,
    /// kube-apiserver writes its key even when it is unset.
    pub always_written: bool,
    /// The merge rule of a list or map.
    pub rule: Option<&'static FieldRule>,
    /// The raw metadata from `types.txt`.
    pub facts: FieldFacts,
}

/// A struct type.
#[derive(Debug, Clone, PartialEq)]
pub struct Struct {
    /// The OpenAPI definition name: `io.k8s.api.core.v1.PodSpec`.
    pub name: String,
    pub fields: Fields,
    /// Owned and replaced as a single value (`x-kubernetes-map-type: atomic`).
    pub atomic: bool,
}

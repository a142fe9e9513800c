//! What is known of every built-in type: one table of facts, made of upstream's published files, and the shapes compiled from it.
//!
//! Decoding, strategic merge, field ownership, protobuf and OpenAPI all walk this one tree.

mod compile;
mod complete;
mod decode;
pub mod facts;
mod fields;
mod merge;
#[cfg(test)]
#[allow(clippy::panic, reason = "tests")]
mod tests;
mod unknown;

pub use compile::Definitions;
pub use complete::{add_unset_fields, add_zero_values};
pub use decode::decode;
pub use facts::{FieldFacts, TypeFacts};
pub use fields::Fields;
pub use merge::{FieldRule, ListKind, PatchStrategy, key_default};
pub use unknown::Unknown;

/// What may stand at one place of an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Shape {
    /// An object with known fields: an index into [`Definitions::structs`].
    Struct(usize),
    /// An object whose keys are free.
    Map(Box<Shape>),
    /// A list.
    List(Box<Shape>),
    /// A string.
    Text,
    /// A base64 string.
    Bytes,
    /// RFC 3339, written with seconds.
    Time,
    /// RFC 3339, written with microseconds.
    MicroTime,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// A number.
    Number,
    /// A boolean.
    Bool,
    /// An integer or a string.
    IntOrString,
    /// A resource quantity.
    Quantity,
    /// Anything.
    Any,
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// Its name in JSON.
    pub name: &'static str,
    /// What it holds.
    pub shape: Shape,
    /// The schema requires it.
    pub required: bool,
    /// An empty string, 0 or false is kept: upstream's type is a pointer or is always written.
    pub keeps_zero: bool,
    /// Upstream's type holds it by value: it is there in an empty object too.
    pub by_value: bool,
    /// kube-apiserver writes its key even when it is unset.
    pub always_written: bool,
    /// How its lists and maps merge.
    pub rule: Option<&'static FieldRule>,
    /// The rest of what is known of it.
    pub facts: FieldFacts,
}

/// A struct type.
#[derive(Debug, Clone, PartialEq)]
pub struct Struct {
    /// Official definition name: `io.k8s.api.core.v1.PodSpec`.
    pub name: String,
    /// Its fields.
    pub fields: Fields,
    /// It is owned and replaced as one value (`x-kubernetes-map-type: atomic`).
    pub atomic: bool,
}

//! Deserialization of built-in kinds into their `k8s-openapi` types.
//!
//! The generated deserializers are several megabytes of machine code. A generic function such as
//! `serde_json::from_slice` compiles them again in every crate that calls it; the implementations here are compiled once.
//!
//! `metadata.managedFields` is skipped. No validation or controller reads it, and in typed form it takes ten times the
//! memory of the rest of the object.

mod kinds;
mod level;
mod text;
mod value;

use raftsman_apimachinery::status::Cause;
use serde_json::Value;

/// A type that [`decoded`] returns. `kinds.rs` lists them.
pub trait FromJson: Sized {
    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error>;
}

/// A type that [`typed`] returns. `kinds.rs` lists them.
pub trait FromValue: Sized {
    fn from_value(object: &Value) -> Result<Self, Vec<Cause>>;

    /// Deserializes the object as if it had no `spec`.
    fn from_value_without_spec(object: &Value) -> Result<Self, Vec<Cause>>;
}

/// Deserializes an object from JSON text.
pub fn decoded<T: FromJson>(json: &[u8]) -> Result<T, serde_json::Error> {
    T::from_json(json)
}

/// Deserializes an object from a JSON value. The error names the field that does not match.
pub fn typed<T: FromValue>(object: &Value) -> Result<T, Vec<Cause>> {
    T::from_value(object)
}

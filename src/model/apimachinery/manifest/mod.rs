//! Splits a manifest into Kubernetes objects. An invalid document does not affect the others.

mod document;
mod split;
#[cfg(test)]
mod tests;

pub use document::{Document, DocumentError, parse};

//! Reads manifests from files, directories and standard input. An invalid document does not affect the others.

mod document;
mod source;
mod split;
#[cfg(test)]
mod tests;

pub use document::{Document, DocumentError, parse};
pub use source::{ManifestSources, read, read_selected};

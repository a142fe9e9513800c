//! Reads manifests from files, directories and standard input. An invalid document does not affect the others.

mod document;
mod source;
mod split;

pub use document::{Document, DocumentError, parse};
pub use source::{ManifestSources, read, read_selected};

#[cfg(test)]
mod manifest_tests;

//! Reads manifests from files, directories and standard input. An invalid document does not affect the others.

mod source;

pub use raftsman_apimachinery::manifest::{Document, DocumentError, parse};
pub use source::{ManifestSources, read, read_selected};

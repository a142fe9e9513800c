//! Reads the files that the settings name.

use crate::TextFileError;
use raftsman_apimachinery::yaml::decode_text;
use std::path::Path;

/// Reads a file in UTF-8 or UTF-16.
pub(crate) fn read(path: &Path) -> Result<String, TextFileError> {
    let bytes = std::fs::read(path)?;

    decode_text(&bytes).map_err(TextFileError::Encoding)
}

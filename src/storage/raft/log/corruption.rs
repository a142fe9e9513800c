//! The error reported for corrupted log files.

use std::io;

/// A file's contents differ from what this member wrote.
#[derive(Debug, thiserror::Error)]
#[error("{directory}/{file} is damaged at byte {offset}: {reason}")]
pub(crate) struct Corruption {
    directory: String,
    file: String,
    offset: u64,
    reason: String,
}

impl Corruption {
    /// Returns an error of kind [`io::ErrorKind::InvalidData`].
    pub(crate) fn error(directory: &str, file: &str, offset: u64, reason: impl Into<String>) -> io::Error {
        let damage = Self { directory: directory.to_owned(), file: file.to_owned(), offset, reason: reason.into() };
        io::Error::new(io::ErrorKind::InvalidData, damage)
    }

    /// Appends repair instructions to a corruption error. Other errors are unchanged.
    pub(crate) fn add_hint(error: io::Error, hint: &str) -> io::Error {
        let is_corruption = error.get_ref().is_some_and(|inner| inner.is::<Self>());
        if is_corruption { io::Error::new(error.kind(), format!("{error}. {hint}")) } else { error }
    }
}

//! Makes one tree equal another by sending only what differs.
//!
//! A pass is a pipeline of three processes: [`describe`] on the target, [`diff`] on the source, and [`apply`] on the target.
//! They run at the same time and keep no state between passes, so a pass can be interrupted anywhere. [`describe`] and
//! [`compare`] verify the result.
//!
//! Files are compared by the digests of their blocks, never by size and time: a write through `mmap` to a page that is
//! already dirty changes neither, nor the inode's change time.

mod apply;
mod diff;
mod frames;
mod manifest;

pub use apply::apply;
pub use diff::diff;
pub use manifest::{Difference, compare, describe};

use crate::attributes::Attributes;
use crate::entry::{Kind, path_bytes};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A message from [`diff`] to [`apply`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Remove(#[serde(with = "path_bytes")] PathBuf),
    /// Replaces a file. A regular one is then open.
    Create(#[serde(with = "path_bytes")] PathBuf, Kind),
    /// Opens an existing file, and sets its size.
    Open(#[serde(with = "path_bytes")] PathBuf, u64),
    /// Makes a hole in the open file.
    Clear {
        offset: u64,
        length: u64,
    },
    /// Writes the `length` bytes that follow this message to the open file.
    Write {
        offset: u64,
        length: u64,
    },
    /// Closes the open file, if any, and sets the attributes of a file.
    Finish(#[serde(with = "path_bytes")] PathBuf, Attributes),
}

#[cfg(test)]
pub(crate) use frames::FrameWriter;

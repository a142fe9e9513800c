//! The file that records how far a sink has got.

use crate::model::StreamId;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::SystemTime;

/// A sink's position in one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cursor {
    /// Where reading resumes.
    pub next: u64,
    /// By channel: the records below this offset are shipped. Ahead of `next` while the other channel has an open
    /// entry.
    pub emitted: [u64; 2],
    /// The stream's last known end, for counting what is lost when the stream is removed.
    pub end: u64,
    pub is_origin: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Checkpoint {
    pub shipped: u64,
    pub dropped: u64,
    pub rejected: u64,
    pub last_loss: Option<SystemTime>,
    pub cursors: Vec<(StreamId, Cursor)>,
}

impl Checkpoint {
    /// Without a usable file, everything that is retained is shipped again.
    pub fn load(path: &Path) -> Self {
        let read = || -> io::Result<Self> { Ok(serde_json::from_slice(&std::fs::read(path)?)?) };
        read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read log cursors; shipping all retained logs");
            }
            Self::default()
        })
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        atomic_file::write(path, &serde_json::to_vec(self)?, PRIVATE_MODE, Durability::ContentOnly)
    }
}

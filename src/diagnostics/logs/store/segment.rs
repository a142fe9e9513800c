//! A file of frames, which retention removes as a whole, and its index.

use super::frame::{Frame, SourceCursor};
use crate::model::BlockInfo;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Consecutive frames form one block up to this size, before and after compression. Otherwise a container that logs a
/// line at a time would need an index entry for each.
pub(super) const BLOCK_BYTES: usize = 256 << 10;
/// Charged to the budget for each block, which thereby also bounds the memory of the index.
const BLOCK_OVERHEAD: u64 = 4 << 10;
pub(super) const EXTENSION: &str = "seg";
const INDEX_EXTENSION: &str = "idx";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Block {
    offsets: (u64, u64),
    times: (i64, i64),
    /// In the segment's file.
    pub position: u64,
    pub length: usize,
    raw_bytes: usize,
}

impl Block {
    pub fn extent(&self) -> BlockInfo {
        let (first_offset, end_offset) = self.offsets;
        let (min_time, max_time) = self.times;
        BlockInfo { first_offset, end_offset, min_time, max_time }
    }
}

/// Saved beside a segment, so that opening the store reads only the frames that were appended since.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    pub blocks: Vec<Block>,
    pub length: u64,
    /// Of the last frame.
    pub cursor: SourceCursor,
}

impl Index {
    pub fn push(&mut self, frame: &Frame<'_>) {
        let BlockInfo { first_offset, end_offset, min_time, max_time } = frame.extent;
        let length = frame.bytes.len();
        let raw_bytes = frame.raw_bytes;

        match self.blocks.last_mut() {
            Some(last)
                if last.offsets.1 == first_offset
                    && (last.raw_bytes + raw_bytes).max(last.length + length) <= BLOCK_BYTES =>
            {
                last.offsets.1 = end_offset;
                last.times = (last.times.0.min(min_time), last.times.1.max(max_time));
                last.length += length;
                last.raw_bytes += raw_bytes;
            }
            _ => {
                let offsets = (first_offset, end_offset);
                let times = (min_time, max_time);
                self.blocks.push(Block { offsets, times, position: self.length, length, raw_bytes });
            }
        }

        self.length += length as u64;
        self.cursor = frame.cursor;
    }

    /// A failure only makes the next start slower.
    pub fn save(&self, segment: &Path) {
        if let Ok(json) = serde_json::to_vec(self) {
            let path = segment.with_extension(INDEX_EXTENSION);
            let _ = atomic_file::write(&path, &json, PRIVATE_MODE, Durability::Volatile);
        }
    }
}

#[derive(Debug)]
pub(super) struct Segment {
    pub path: PathBuf,
    pub index: Index,
    /// The length that the saved index covers.
    pub indexed: u64,
    /// By this host's clock. Retention does not rely on the times of records, which another host may have set.
    pub created: SystemTime,
    pub modified: SystemTime,
}

impl Segment {
    /// The names of a stream's segments sort in the order of their offsets.
    pub fn path_for(directory: &Path, first_offset: u64) -> PathBuf {
        directory.join(format!("{first_offset:020}.{EXTENSION}"))
    }

    /// Loads the index and completes it, and cuts off a torn write. Removes a segment that has no valid frame.
    pub fn load(path: PathBuf) -> io::Result<Option<Self>> {
        let metadata = fs::metadata(&path)?;

        let index_path = path.with_extension(INDEX_EXTENSION);
        let saved = fs::read(&index_path).ok().and_then(|json| serde_json::from_slice::<Index>(&json).ok());
        let mut index = saved.unwrap_or_default();

        if index.length > metadata.len() {
            // A power loss shortened the segment. The index would seem valid again once the segment has grown.
            fs::remove_file(&index_path)?;
            index = Index::default();
        }

        let indexed = index.length;
        if indexed < metadata.len() {
            let mut rest = vec![0; (metadata.len() - indexed) as usize];
            File::open(&path)?.read_exact_at(&mut rest, indexed)?;
            Frame::prefix(&rest).for_each(|frame| index.push(&frame));
        }

        if index.length < metadata.len() {
            OpenOptions::new().write(true).open(&path)?.set_len(index.length)?;
        }

        index.blocks.shrink_to_fit();
        if index.blocks.is_empty() {
            Self::remove_files(&path)?;
            return Ok(None);
        }

        let modified = metadata.modified()?;
        Ok(Some(Self { path, index, indexed, created: metadata.created().unwrap_or(modified), modified }))
    }

    pub fn remove_files(path: &Path) -> io::Result<()> {
        for path in [path.with_extension(INDEX_EXTENSION), path.to_owned()] {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// The bytes that count against the budget.
    pub fn cost(&self) -> u64 {
        self.index.length + BLOCK_OVERHEAD * self.index.blocks.len() as u64
    }
}

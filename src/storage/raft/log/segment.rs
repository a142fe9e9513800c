//! Log segments: files with a header block followed by consecutive groups.

use crate::codec::{decode, encode};
use crate::files::{File, Files};
use crate::log::corruption::Corruption;
use crate::log::frame::{self, BLOCK, Decoded, Stamp};
use crate::log::manifest::Owner;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const PREFIX: &str = "segment-";
const TEMP_SUFFIX: &str = ".new";

/// Offset of the first group.
pub(crate) const DATA_OFFSET: u64 = BLOCK as u64;

/// The contents of the first block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    owner: Owner,
    /// Groups here have this number or a higher one; sectors with lower numbers are left over from an earlier use.
    floor: u64,
    size: u64,
}

/// An open segment. Its file is recycled only after all references to it are dropped.
pub(crate) struct Segment {
    pub(crate) name: String,
    pub(crate) number: u64,
    /// That of the log when the file became this segment.
    pub(crate) incarnation: u32,
    pub(crate) floor: u64,
    pub(crate) size: u64,
    pub(crate) file: Arc<dyn File>,
}

/// The result of reading a file's header block.
pub(crate) enum Opened {
    Segment(Segment),
    /// The header was never completely written, so the file holds no groups.
    Unused(Spare),
    /// The file name, and the offset of the corruption in its header.
    Corrupt(String, u64),
}

/// An unused segment file.
pub(crate) struct Spare {
    pub(crate) name: String,
    pub(crate) size: u64,
    file: Arc<dyn File>,
}

impl Segment {
    pub(crate) fn is_name(name: &str) -> bool {
        name.starts_with(PREFIX) && !is_unfinished(name)
    }

    /// Opens a file and classifies it by its header.
    pub(crate) fn open(files: &dyn Files, name: &str, owner: &Owner) -> io::Result<Opened> {
        let directory = files.display_path();
        let file = files.open(name)?;
        let size = file.size()?;

        let mut block = vec![0; BLOCK];
        if size < BLOCK as u64 {
            return Ok(Opened::Corrupt(name.to_owned(), size));
        }
        file.read_at(&mut block, 0)?;

        let name = name.to_owned();
        let (stamp, contents) = match frame::decode(&block) {
            Decoded::Complete { stamp, contents, .. } => (stamp, contents),
            Decoded::Torn(_) | Decoded::Absent(_) => return Ok(Opened::Unused(Spare { name, size, file })),
            Decoded::Corrupt(at) => return Ok(Opened::Corrupt(name, at as u64)),
        };

        let header: Header =
            decode(&contents).map_err(|error| Corruption::error(&directory, &name, 0, error.to_string()))?;
        if header.owner != *owner {
            let reason = format!("it was written by {}", header.owner);
            return Err(Corruption::error(&directory, &name, 0, reason));
        }
        if header.size != size {
            let reason = format!("size is {size} bytes, expected {}", header.size);
            return Err(Corruption::error(&directory, &name, size.min(header.size), reason));
        }

        Ok(Opened::Segment(Self {
            name,
            number: stamp.number,
            incarnation: stamp.incarnation,
            floor: header.floor,
            size,
            file,
        }))
    }

    /// Reads the whole file into `buffer`. Reusing one buffer saves a page fault for every block of every segment.
    pub(crate) fn read_all<'b>(&self, buffer: &'b mut Vec<u8>) -> io::Result<&'b [u8]> {
        buffer.resize(usize::try_from(self.size).map_err(io::Error::other)?, 0);
        self.file.read_at(buffer, 0)?;
        Ok(buffer.as_slice())
    }

    /// Reads the contents of the group at `offset`.
    pub(crate) fn read_group(&self, directory: &str, offset: u64, length: usize, stamp: Stamp) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_at(&mut bytes, offset)?;
        match frame::decode(&bytes) {
            Decoded::Complete { stamp: actual, contents, .. } if actual == stamp => Ok(contents),
            Decoded::Corrupt(at) => {
                Err(Corruption::error(directory, &self.name, offset + at as u64, "checksum mismatch"))
            }
            _ => Err(Corruption::error(directory, &self.name, offset, format!("group {} is missing", stamp.number))),
        }
    }

    pub(crate) fn into_spare(self) -> Spare {
        Spare { name: self.name, size: self.size, file: self.file }
    }
}

impl Spare {
    /// Durably creates a zero-filled file of `size` bytes.
    pub(crate) fn create(files: &dyn Files, id: u64, size: u64) -> io::Result<Self> {
        let name = format!("{PREFIX}{id:06}");
        let unfinished = format!("{name}{TEMP_SUFFIX}");
        let file = files.create(&unfinished)?;
        if let Err(error) = file.allocate(size) {
            if error.kind() == io::ErrorKind::StorageFull {
                // Best effort: free the part that was allocated. Otherwise recovery removes the file.
                let _ = files.remove(&unfinished);
            }
            return Err(error);
        }

        file.sync_data()?;
        files.rename(&unfinished, &name)?;
        files.sync_dir()?;

        // Reopen under the final name, for error messages.
        let file = files.open(&name)?;
        Ok(Self { name, size, file })
    }

    /// Durably turns the file into a segment. Its previous contents must have group numbers below `floor`.
    pub(crate) fn into_segment(self, owner: &Owner, stamp: Stamp, floor: u64) -> io::Result<Segment> {
        let Self { name, size, file } = self;
        let contents = encode(&Header { owner: owner.clone(), floor, size })?;
        let mut block = Vec::new();
        frame::encode(stamp, &[&contents], &mut block);
        if block.len() != BLOCK {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the cluster ID is too long"));
        }
        file.write_at(&block, 0)?;
        file.sync_data()?;
        Ok(Segment { name, number: stamp.number, incarnation: stamp.incarnation, floor, size, file })
    }
}

/// Parses the ID in a file name, which stays the same when the file is recycled.
pub(crate) fn id(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.trim_end_matches(TEMP_SUFFIX).parse().ok()
}

/// Whether the file's creation was interrupted.
pub(crate) fn is_unfinished(name: &str) -> bool {
    name.ends_with(TEMP_SUFFIX)
}

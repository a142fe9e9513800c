//! Reads the content of a file without reading its holes.

use ring::digest::{SHA256, digest};
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The unit in which files are compared and sent again.
pub(crate) const BLOCK_SIZE: u64 = 1 << 20;
/// A file of this size is too small to be searched for holes.
const PAGE_SIZE: u64 = 4096;

pub(crate) static ZEROS: [u8; PAGE_SIZE as usize] = [0; PAGE_SIZE as usize];

pub(crate) type Digest = [u8; 32];

/// The first extent of data between `offset` and `size`.
pub(crate) fn next_extent(file: &File, offset: u64, size: u64) -> io::Result<Option<Range<u64>>> {
    if offset >= size || size <= PAGE_SIZE {
        return Ok((offset < size).then_some(offset..size));
    }

    let extent = rustix::fs::seek(file, SeekFrom::Data(offset))
        .and_then(|start| Ok(start..rustix::fs::seek(file, SeekFrom::Hole(start))?));
    match extent {
        // A writer may have punched a hole between the two calls.
        Ok(extent) => Ok((extent.start < size).then(|| extent.start..extent.end.max(extent.start + 1).min(size))),
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Fills `buffer`, with zeros where the file has shrunk since its size was read.
pub(crate) fn read_padded(file: &File, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !buffer.is_empty() {
        match file.read_at(buffer, offset) {
            Ok(0) => break,
            Ok(count) => {
                buffer = &mut buffer[count..];
                offset += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    buffer.fill(0);
    Ok(())
}

/// An aligned part of a file that is not entirely a hole.
pub(crate) struct Block<'a> {
    pub offset: u64,
    pub bytes: &'a [u8],
    /// The parts of `bytes` that are no holes.
    pub extents: Vec<Range<usize>>,
}

impl Block<'_> {
    /// `None` for a block of zeros, which equals a hole: file systems differ in which holes they keep.
    pub fn digest(&self) -> Option<Digest> {
        if self.bytes.chunks(ZEROS.len()).all(|chunk| *chunk == ZEROS[..chunk.len()]) {
            return None;
        }
        digest(&SHA256, self.bytes).as_ref().try_into().ok()
    }

    pub fn has_holes(&self) -> bool {
        self.extents.iter().map(ExactSizeIterator::len).sum::<usize>() < self.bytes.len()
    }
}

/// Yields the blocks of a file in order.
pub(crate) struct Blocks<'a> {
    file: &'a File,
    size: u64,
    /// What is left of the current extent. Searching for its end anew in each block would take quadratic time.
    extent: Option<Range<u64>>,
    buffer: Vec<u8>,
}

impl<'a> Blocks<'a> {
    pub fn new(file: &'a File, size: u64) -> io::Result<Self> {
        Ok(Self { file, size, extent: next_extent(file, 0, size)?, buffer: Vec::new() })
    }

    pub fn next_block(&mut self) -> io::Result<Option<Block<'_>>> {
        let Some(first) = &self.extent else { return Ok(None) };
        let offset = first.start - first.start % BLOCK_SIZE;
        let end = self.size.min(offset + BLOCK_SIZE);

        let mut extents = Vec::new();
        while let Some(extent) = self.extent.clone().filter(|extent| extent.start < end) {
            extents.push((extent.start - offset) as usize..(extent.end.min(end) - offset) as usize);
            self.extent =
                if extent.end > end { Some(end..extent.end) } else { next_extent(self.file, extent.end, self.size)? };
        }

        self.buffer.resize((end - offset) as usize, 0);
        read_padded(self.file, &mut self.buffer, offset)?;

        Ok(Some(Block { offset, bytes: &self.buffer, extents }))
    }
}

//! The three files of an image: the blocks, a checksum for each, and for each chunk the index of its last change.
//!
//! Nothing here orders or syncs writes. A power loss can tear a block from its checksum, which the log's replay mends.

use crate::device::{BLOCK_SIZE, pieces};
use bytes::Bytes;
use raftsman_raft::files::{File, Files};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::Arc;

const BLOCK: usize = BLOCK_SIZE as usize;
const CHECKSUM_BYTES: u64 = 8;
const VERSION_BYTES: u64 = 16;

/// Checksums and versions are written in pieces of this many.
const RECORDS_PER_WRITE: u64 = 1 << 15;

/// A block's record. It has a checksum of its own, which covers the block's number, so damage to the record is told
/// from damage to the block, and neither zeroes nor another block's record are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Checksum {
    /// Never written, or discarded: the block reads as zeroes, whatever the data file holds.
    Hole,
    Data(u32),
    /// A damaged record, as it is stored.
    Invalid(u64),
}

impl Checksum {
    fn encode(self, block: u64) -> [u8; CHECKSUM_BYTES as usize] {
        let (kind, sum) = match self {
            Self::Hole => (1, 0),
            Self::Data(sum) => (2, sum),
            Self::Invalid(record) => return record.to_le_bytes(),
        };
        let covered = (u128::from(block) << 64) | (kind << 32) | u128::from(sum);

        ((u64::from(crc32c::crc32c(&covered.to_le_bytes())) << 32) | u64::from(sum)).to_le_bytes()
    }

    fn decode(record: [u8; CHECKSUM_BYTES as usize], block: u64) -> Self {
        let stored = u64::from_le_bytes(record);
        let candidates = [Self::Data(stored as u32), Self::Hole];
        candidates.into_iter().find(|candidate| candidate.encode(block) == record).unwrap_or(Self::Invalid(stored))
    }

    /// Whether one half of a damaged record is still this one's.
    pub(crate) fn shares_a_half(self, block: u64, damaged: u64) -> bool {
        let difference = u64::from_le_bytes(self.encode(block)) ^ damaged;
        difference as u32 == 0 || difference >> 32 == 0
    }
}

/// Consecutive blocks as they are stored, intact or not.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) first: u64,
    pub(crate) checksums: Vec<Checksum>,
    /// Zeroes in the place of holes, or empty if there are only holes.
    pub(crate) data: Bytes,
}

impl Extent {
    /// `fill` reads the blocks' data, and is called only if there is any.
    fn load<E>(first: u64, records: &[u8], fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let records = records.as_chunks().0.iter();
        let checksums: Vec<Checksum> = records.zip(first..).map(|(record, at)| Checksum::decode(*record, at)).collect();
        if checksums.iter().all(|checksum| *checksum == Checksum::Hole) {
            return Ok(Self { first, checksums, data: Bytes::new() });
        }

        let mut data = vec![0; checksums.len() * BLOCK];
        fill(&mut data)?;
        for (block, _) in data.chunks_mut(BLOCK).zip(&checksums).filter(|(_, sum)| **sum == Checksum::Hole) {
            block.fill(0);
        }

        Ok(Self { first, checksums, data: data.into() })
    }

    pub(crate) fn blocks(&self) -> Range<u64> {
        self.first..self.first.saturating_add(self.checksums.len() as u64)
    }

    /// Must hold before anything else is done with a peer's extent.
    pub(crate) fn is_well_formed(&self) -> bool {
        let only_holes = self.checksums.iter().all(|checksum| *checksum == Checksum::Hole);
        self.data.len() == self.checksums.len() * BLOCK || (only_holes && self.data.is_empty())
    }

    /// The extent of one of its blocks.
    pub(crate) fn block(&self, block: u64) -> Self {
        let at = (block - self.first) as usize;
        Self { first: block, checksums: vec![self.checksums[at]], data: self.data.slice_ref(self.data_of(at)) }
    }

    fn data_of(&self, at: usize) -> &[u8] {
        self.data.get(at * BLOCK..(at + 1) * BLOCK).unwrap_or(&[])
    }

    /// Each block's checksum, or `None` if the block is damaged.
    pub(crate) fn verify(&self) -> impl Iterator<Item = Option<Checksum>> {
        self.checksums.iter().enumerate().map(|(at, checksum)| match checksum {
            Checksum::Hole => Some(*checksum),
            Checksum::Data(sum) => (crc32c::crc32c(self.data_of(at)) == *sum).then_some(*checksum),
            Checksum::Invalid(_) => None,
        })
    }

    pub(crate) fn damaged(&self) -> Vec<u64> {
        self.blocks().zip(self.verify()).filter(|(_, intact)| intact.is_none()).map(|(block, _)| block).collect()
    }

    /// The contents, or the damaged blocks.
    pub(crate) fn into_data(self) -> Result<Bytes, Vec<u64>> {
        let damaged = self.damaged();
        if !damaged.is_empty() {
            return Err(damaged);
        }

        Ok(if self.data.is_empty() { vec![0; self.checksums.len() * BLOCK].into() } else { self.data })
    }

    /// Replaces some of its blocks.
    pub(crate) fn overlay(&mut self, blocks: &[Self]) {
        if blocks.is_empty() {
            return;
        }

        let mut data = self.data.to_vec();
        data.resize(self.checksums.len() * BLOCK, 0);
        for block in blocks {
            let at = (block.first - self.first) as usize;
            self.checksums[at] = block.checksums[0];

            let target = &mut data[at * BLOCK..(at + 1) * BLOCK];
            if block.data.is_empty() { target.fill(0) } else { target.copy_from_slice(&block.data) }
        }

        self.data = data.into();
    }
}

/// The bytes that an image takes besides its blocks.
pub(crate) fn overhead(size: u64, chunk_blocks: u64) -> u64 {
    let blocks = size / BLOCK_SIZE;
    blocks * CHECKSUM_BYTES + blocks.div_ceil(chunk_blocks) * VERSION_BYTES
}

pub(crate) struct Image {
    data: Arc<dyn File>,
    checksums: Arc<dyn File>,
    versions: Arc<dyn File>,
    pub(crate) chunk_blocks: u64,
}

impl Image {
    pub(crate) fn create(files: &dyn Files, chunk_blocks: u64) -> io::Result<Self> {
        Self::from_files(|name| files.create(name), chunk_blocks)
    }

    pub(crate) fn open(files: &dyn Files, chunk_blocks: u64, capacity: u64) -> io::Result<Self> {
        let image = Self::from_files(|name| files.open(name), chunk_blocks)?;
        for (file, expected) in image.sizes(capacity) {
            if file.size()? < expected {
                let text = format!("a file in {} is shorter than {expected} bytes", files.display_path());
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }

        Ok(image)
    }

    fn from_files(open: impl Fn(&str) -> io::Result<Arc<dyn File>>, chunk_blocks: u64) -> io::Result<Self> {
        Ok(Self { data: open("data")?, checksums: open("checksums")?, versions: open("versions")?, chunk_blocks })
    }

    fn sizes(&self, capacity: u64) -> [(&dyn File, u64); 3] {
        let blocks = capacity / BLOCK_SIZE;
        let chunks = blocks.div_ceil(self.chunk_blocks);
        [
            (&*self.data, capacity),
            (&*self.checksums, blocks * CHECKSUM_BYTES),
            (&*self.versions, chunks * VERSION_BYTES),
        ]
    }

    /// Reserves disk space. The new blocks are invalid until they are initialized.
    pub(crate) fn reserve(&self, capacity: u64) -> io::Result<()> {
        // The largest file comes last, so that a failure keeps little.
        self.sizes(capacity).into_iter().rev().try_for_each(|(file, bytes)| file.reserve(bytes))
    }

    /// Makes the blocks at the image's new end holes that have never changed.
    pub(crate) fn initialize(&self, blocks: Range<u64>) -> io::Result<()> {
        let new_chunks = blocks.start.div_ceil(self.chunk_blocks)..blocks.end.div_ceil(self.chunk_blocks);
        for chunks in pieces(new_chunks, RECORDS_PER_WRITE) {
            let records: Vec<_> = chunks.clone().map(|chunk| encode_version(chunk, 0)).collect();
            self.versions.write_at(records.as_flattened(), chunks.start * VERSION_BYTES)?;
        }

        self.discard(blocks)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        [&self.data, &self.checksums, &self.versions].into_iter().try_for_each(|file| file.sync_data())
    }

    pub(crate) fn chunks_of(&self, blocks: &Range<u64>) -> Range<u64> {
        blocks.start / self.chunk_blocks..blocks.end.div_ceil(self.chunk_blocks)
    }

    pub(crate) fn read(&self, blocks: Range<u64>) -> io::Result<Extent> {
        let first = blocks.start;
        let mut records = vec![0; ((blocks.end - first) * CHECKSUM_BYTES) as usize];
        self.checksums.read_at(&mut records, first * CHECKSUM_BYTES)?;

        let Ok(extent) = Extent::load(first, &records, |data| {
            self.read_data(first, data);
            Ok::<(), Infallible>(())
        });
        Ok(extent)
    }

    /// A block that the disk cannot read is left zeroed, so that it fails its checksum and is repaired. Stopping the copy
    /// would not help: it would meet the same sector again once reopened.
    fn read_data(&self, first: u64, data: &mut [u8]) {
        if self.data.read_at(data, first * BLOCK_SIZE).is_ok() {
            return;
        }

        for (contents, block) in data.chunks_mut(BLOCK).zip(first..) {
            if let Err(error) = self.data.read_at(contents, block * BLOCK_SIZE) {
                tracing::warn!(%error, offset = block * BLOCK_SIZE, "failed to read a block; treating it as damaged");
                contents.fill(0);
            }
        }
    }

    /// Like [`Image::read`], but only from the kernel's cache.
    pub(crate) fn try_read(&self, blocks: Range<u64>) -> Option<Extent> {
        let first = blocks.start;
        let mut records = vec![0; ((blocks.end - first) * CHECKSUM_BYTES) as usize];
        if !self.checksums.try_read_at(&mut records, first * CHECKSUM_BYTES) {
            return None;
        }

        Extent::load(first, &records, |data| self.data.try_read_at(data, first * BLOCK_SIZE).then_some(()).ok_or(()))
            .ok()
    }

    pub(crate) fn write(&self, first: u64, data: Bytes) -> io::Result<()> {
        let checksums = data.chunks(BLOCK).map(|block| Checksum::Data(crc32c::crc32c(block))).collect();
        self.store(&Extent { first, checksums, data })
    }

    /// Writes blocks with the checksums that they have, so that damage stays visible.
    pub(crate) fn store(&self, extent: &Extent) -> io::Result<()> {
        if !extent.data.is_empty() {
            self.data.write_at(&extent.data, extent.first * BLOCK_SIZE)?;
        }
        self.write_checksums(extent.blocks(), extent.checksums.iter().copied())
    }

    pub(crate) fn discard(&self, blocks: Range<u64>) -> io::Result<()> {
        pieces(blocks, RECORDS_PER_WRITE)
            .try_for_each(|piece| self.write_checksums(piece, std::iter::repeat(Checksum::Hole)))
    }

    fn write_checksums(&self, blocks: Range<u64>, checksums: impl Iterator<Item = Checksum>) -> io::Result<()> {
        let offset = blocks.start * CHECKSUM_BYTES;
        let records: Vec<_> = blocks.zip(checksums).map(|(block, checksum)| checksum.encode(block)).collect();
        self.checksums.write_at(records.as_flattened(), offset)
    }

    /// The index of each chunk's last change: 0 if there was none, and the maximum if its record is damaged.
    pub(crate) fn versions(&self, chunks: Range<u64>) -> io::Result<Vec<u64>> {
        let mut records = vec![0; ((chunks.end - chunks.start) * VERSION_BYTES) as usize];
        self.versions.read_at(&mut records, chunks.start * VERSION_BYTES)?;

        let decode = |(record, chunk): (&[u8; VERSION_BYTES as usize], u64)| {
            let index = u128::from_le_bytes(*record) as u64;
            if *record == encode_version(chunk, index) { index } else { u64::MAX }
        };
        Ok(records.as_chunks().0.iter().zip(chunks).map(decode).collect())
    }

    pub(crate) fn set_version(&self, chunk: u64, index: u64) -> io::Result<()> {
        self.versions.write_at(&encode_version(chunk, index), chunk * VERSION_BYTES)
    }
}

/// The second half is a check, so that neither zeroes nor another chunk's record can hide a change from a transfer.
fn encode_version(chunk: u64, index: u64) -> [u8; VERSION_BYTES as usize] {
    ((u128::from(!(index ^ chunk)) << 64) | u128::from(index)).to_le_bytes()
}

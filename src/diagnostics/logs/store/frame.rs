//! The encoding of records, on disk and between hosts. It is read across versions.
//!
//! A frame is a header and an LZ4 block of records. A record is its time (8 bytes), its length with two flags (4 bytes)
//! and its text. Numbers are little-endian. The checksum covers the rest of the frame, so a torn write is detected.

use crate::model::{BlockInfo, Channel, Record, UnixNanos};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::ControlFlow;

/// The longest text of a record.
pub const MAX_TEXT_BYTES: usize = 16 << 10;
pub(super) const HEADER_BYTES: usize = 64;
const MAGIC: [u8; 4] = *b"rlg1";
const RECORD_HEADER_BYTES: usize = 12;
/// Limits what a frame from another host can make a reader allocate.
const MAX_RAW_BYTES: usize = 2 << 20;
const STDERR_FLAG: u32 = 1 << 31;
const PARTIAL_FLAG: u32 = 1 << 30;

/// How far a collector has read its source. It is stored in the frame of the records that were read, so a crash cannot
/// separate the two.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCursor {
    /// Identifies a file across rotations.
    pub file: u64,
    pub position: u64,
}

/// What a record says about its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineHeader {
    pub time: UnixNanos,
    pub channel: Channel,
    /// The text does not end its line.
    pub partial: bool,
}

/// The earliest and the latest time of some records.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TimeBounds {
    pub min: UnixNanos,
    pub max: UnixNanos,
}

impl TimeBounds {
    pub fn of(extent: BlockInfo) -> Self {
        Self { min: extent.min_time, max: extent.max_time }
    }

    pub fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

/// Records that are appended together.
#[derive(Debug, Default)]
pub struct Batch {
    raw: Vec<u8>,
    count: u64,
    times: Option<TimeBounds>,
    pub cursor: SourceCursor,
    /// Records before these were lost. The store skips one offset to show that.
    pub follows_gap: bool,
}

impl Batch {
    /// Adds a line, as several records if it is longer than [`MAX_TEXT_BYTES`].
    pub fn push(&mut self, header: LineHeader, mut text: &[u8]) {
        let LineHeader { time, channel, partial } = header;

        let added = TimeBounds { min: time, max: time };
        self.times = Some(self.times.map_or(added, |times| times.union(added)));

        loop {
            let (part, rest) = text.split_at(text.len().min(MAX_TEXT_BYTES));
            let stderr = if channel == Channel::Stderr { STDERR_FLAG } else { 0 };
            let continues = if partial || !rest.is_empty() { PARTIAL_FLAG } else { 0 };

            self.raw.extend_from_slice(&time.to_le_bytes());
            self.raw.extend_from_slice(&(part.len() as u32 | stderr | continues).to_le_bytes());
            self.raw.extend_from_slice(part);
            self.count += 1;

            if rest.is_empty() {
                return;
            }
            text = rest;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn raw_bytes(&self) -> usize {
        self.raw.len()
    }

    pub(super) fn encode(&self, first_offset: u64) -> io::Result<Vec<u8>> {
        if self.raw.len() > MAX_RAW_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a batch of log records exceeds 2 MiB"));
        }

        let payload = lz4_flex::block::compress(&self.raw);
        let times = self.times.unwrap_or_default();

        let mut frame = Vec::with_capacity(HEADER_BYTES + payload.len());
        frame.extend_from_slice(&MAGIC);
        for field in [0, payload.len() as u32, self.raw.len() as u32] {
            frame.extend_from_slice(&field.to_le_bytes());
        }

        let min_time = times.min.cast_unsigned();
        let max_time = times.max.cast_unsigned();
        let SourceCursor { file, position } = self.cursor;
        for field in [first_offset, first_offset + self.count, min_time, max_time, file, position] {
            frame.extend_from_slice(&field.to_le_bytes());
        }

        frame.extend_from_slice(&payload);
        let checksum = crc32c::crc32c(&frame[8..]);
        frame[4..8].copy_from_slice(&checksum.to_le_bytes());

        Ok(frame)
    }
}

/// A frame whose checksum and header are valid.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame<'a> {
    /// With the header.
    pub bytes: &'a [u8],
    pub raw_bytes: usize,
    pub extent: BlockInfo,
    pub cursor: SourceCursor,
}

impl<'a> Frame<'a> {
    /// Parses the frame at the start of `bytes`. `None` if it is incomplete or damaged.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let header = bytes.get(..HEADER_BYTES).filter(|header| header.starts_with(&MAGIC))?;
        let short = |at: usize| header[at..].first_chunk::<4>().map(|field| u32::from_le_bytes(*field));
        let long = |at: usize| header[at..].first_chunk::<8>().map(|field| u64::from_le_bytes(*field));

        let bytes = bytes.get(..HEADER_BYTES.checked_add(short(8)? as usize)?)?;
        let raw_bytes = short(12)? as usize;
        let extent = BlockInfo {
            first_offset: long(16)?,
            end_offset: long(24)?,
            min_time: long(32)?.cast_signed(),
            max_time: long(40)?.cast_signed(),
        };

        let count = extent.end_offset.checked_sub(extent.first_offset)?;
        let is_valid = raw_bytes <= MAX_RAW_BYTES
            && (1..=(raw_bytes / RECORD_HEADER_BYTES) as u64).contains(&count)
            && crc32c::crc32c(&bytes[8..]) == short(4)?;

        let cursor = SourceCursor { file: long(48)?, position: long(56)? };
        is_valid.then_some(Self { bytes, raw_bytes, extent, cursor })
    }

    /// Drops the frames that end at or before `offset`, by their headers alone.
    pub fn skip_to(mut bytes: &[u8], offset: u64) -> &[u8] {
        while let Some(end_offset) = bytes.get(24..).and_then(<[u8]>::first_chunk)
            && u64::from_le_bytes(*end_offset) <= offset
            && let Some(length) = bytes.get(8..).and_then(<[u8]>::first_chunk)
            && let Some(rest) = bytes.get(HEADER_BYTES + u32::from_le_bytes(*length) as usize..)
        {
            bytes = rest;
        }
        bytes
    }

    /// The valid frames at the start of `bytes`.
    pub fn prefix(mut bytes: &'a [u8]) -> impl Iterator<Item = Frame<'a>> {
        std::iter::from_fn(move || {
            let frame = Frame::parse(bytes)?;
            bytes = &bytes[frame.bytes.len()..];
            Some(frame)
        })
    }

    /// Fails unless `bytes` consists of valid frames.
    pub fn parse_all(bytes: &'a [u8]) -> io::Result<Vec<Self>> {
        let frames: Vec<Self> = Self::prefix(bytes).collect();
        let length: usize = frames.iter().map(|frame| frame.bytes.len()).sum();
        if length == bytes.len() { Ok(frames) } else { Err(damaged()) }
    }

    /// Appends the encoded records to `raw`.
    pub fn decompress(&self, raw: &mut Vec<u8>) -> io::Result<()> {
        let start = raw.len();
        raw.resize(start + self.raw_bytes, 0);
        match lz4_flex::block::decompress_into(&self.bytes[HEADER_BYTES..], &mut raw[start..]) {
            Ok(length) if length == self.raw_bytes => Ok(()),
            _ => Err(damaged()),
        }
    }
}

/// Visits the decompressed records of a block.
pub(super) fn visit_records(
    mut raw: &[u8],
    extent: BlockInfo,
    visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>,
) -> io::Result<()> {
    for offset in extent.first_offset..extent.end_offset {
        let (time, rest) = raw.split_first_chunk::<8>().ok_or_else(damaged)?;
        let (word, rest) = rest.split_first_chunk::<4>().ok_or_else(damaged)?;

        let word = u32::from_le_bytes(*word);
        let length = (word & !(STDERR_FLAG | PARTIAL_FLAG)) as usize;
        let (text, rest) = rest.split_at_checked(length).filter(|_| length <= MAX_TEXT_BYTES).ok_or_else(damaged)?;

        let channel = if word & STDERR_FLAG == 0 { Channel::Stdout } else { Channel::Stderr };
        let record =
            Record { offset, time: i64::from_le_bytes(*time), channel, partial: word & PARTIAL_FLAG != 0, text };

        if visit(record).is_break() {
            break;
        }
        raw = rest;
    }

    Ok(())
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a block of log records is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_fixed_frame() {
        const FRAME: &[u8] = b"\
            \x72\x6c\x67\x31\x60\x89\xdf\x65\x21\x00\x00\x00\x27\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x06\x00\x00\
            \x00\x00\x00\x00\x00\xe8\x03\x00\x00\x00\x00\x00\x00\xe8\x03\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x00\x00\
            \x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\xd7\xe8\x03\x00\x00\x00\x00\x00\x00\x1b\x00\x00\x80\x78\x01\x00\xf0\
            \x00\x20\x69\x73\x20\x61\x20\x74\x65\x73\x74\x20\x6c\x69\x6e\x65";

        let frame = Frame::parse(FRAME).unwrap();
        assert_eq!(frame.cursor, SourceCursor { file: 7, position: 8 });

        let mut raw = Vec::new();
        frame.decompress(&mut raw).unwrap();

        let mut records = Vec::new();
        let mut collect = |record: Record<'_>| {
            records.push((record.offset, record.time, record.channel, record.text.to_vec()));
            ControlFlow::Continue(())
        };
        visit_records(&raw, frame.extent, &mut collect).unwrap();

        assert_eq!(records, [(5, 1000, Channel::Stderr, b"xxxxxxxxxxxx is a test line".to_vec())]);
    }
}

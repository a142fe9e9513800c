//! The interface that a file system's front end consumes.

use bytes::Bytes;

/// Offsets, lengths and sizes are multiples of this.
pub const BLOCK_SIZE: u64 = 4096;

/// The longest read or write. A discard may have any length.
pub const MAX_IO_BYTES: usize = 1 << 20;

/// Calls may run concurrently, and wait for as long as there is no quorum. Overlapping writes that run concurrently land
/// in either order. A write whose future is dropped may still land, but never after one that started later.
#[async_trait::async_trait]
pub trait BlockDevice: Send + Sync + 'static {
    /// The size in bytes. It may grow, and never shrinks.
    fn size(&self) -> u64;

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, IoError>;

    /// Returns once the data is durable on a majority of the copies.
    async fn write(&self, offset: u64, data: Bytes) -> Result<(), IoError>;

    /// Cheap, because acknowledged writes are durable already.
    async fn flush(&self) -> Result<(), IoError>;

    /// Makes a range read as zeroes.
    async fn discard(&self, offset: u64, length: u64) -> Result<(), IoError>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IoError {
    /// The attachment was revoked. This and every later call fails.
    #[error("the attachment has ended")]
    Fenced,
    /// Only this request fails. Writing the block mends it.
    #[error("no copy has an intact block at byte {offset}")]
    Damaged { offset: u64 },
    #[error("{length} bytes at byte {offset} are not whole blocks within the volume, or are too many")]
    Invalid { offset: u64, length: u64 },
    /// The copy was closed or its disk failed. Do not answer the request: repeat it after opening and attaching again.
    #[error("this node's copy has stopped")]
    Stopped,
}

/// Converts a byte range to block numbers.
pub(crate) fn blocks(offset: u64, length: u64, max_length: u64, size: u64) -> Result<std::ops::Range<u64>, IoError> {
    let is_aligned = offset.is_multiple_of(BLOCK_SIZE) && length.is_multiple_of(BLOCK_SIZE);
    match offset.checked_add(length) {
        Some(end) if is_aligned && length <= max_length && end <= size => Ok(offset / BLOCK_SIZE..end / BLOCK_SIZE),
        _ => Err(IoError::Invalid { offset, length }),
    }
}

/// Splits a range into consecutive pieces of at most `step`.
pub(crate) fn pieces(range: std::ops::Range<u64>, step: u64) -> impl Iterator<Item = std::ops::Range<u64>> {
    let end = range.end;
    range.step_by(step as usize).map(move |start| start..end.min(start + step))
}

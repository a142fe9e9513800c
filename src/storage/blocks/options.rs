//! A node's limits. Tests make them tiny, so that rare cases become frequent.

use crate::device::{BLOCK_SIZE, MAX_IO_BYTES};
use crate::error::Error;
use std::time::Duration;

const MAX_VOLUME_BYTES: u64 = 16 << 40;

/// A chunk's changed blocks are tracked in one word.
const MAX_CHUNK_BLOCKS: u64 = u64::BITS as u64;

#[derive(Debug, Clone)]
pub struct Options {
    /// Bytes per second that the node spends on rebuilds and scrubs, shared by all its volumes.
    pub background_rate: u64,
    /// How much overwritten data a snapshot may keep aside. Beyond that the snapshot fails, and the writes go on.
    pub snapshot_bytes: u64,
    /// How long a peer may take to respond. All other delays derive from it.
    pub timeout: Duration,
    /// A volume's log may take an eighth of its size, within these bounds.
    pub min_log_bytes: u64,
    pub max_log_bytes: u64,
    /// Blocks per chunk, the unit in which a returning copy catches up. It must be the same on all nodes.
    pub chunk_blocks: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            background_rate: 64 << 20,
            snapshot_bytes: 1 << 30,
            timeout: Duration::from_secs(3),
            min_log_bytes: 16 << 20,
            max_log_bytes: 128 << 20,
            chunk_blocks: MAX_CHUNK_BLOCKS,
        }
    }
}

impl Options {
    /// The disk space to set aside for a copy of this size, without a snapshot.
    pub fn disk_bytes(&self, size: u64) -> u64 {
        let image = size + crate::image::overhead(size, self.chunk_blocks);
        // Besides the live segments there are a partly purged one, a prepared one and two spares.
        image + self.log_bytes(size) + self.in_flight_bytes(size) + 5 * self.segment_bytes(size)
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        let is_valid = self.background_rate > 0
            && self.timeout >= Duration::from_millis(100)
            && (16 * BLOCK_SIZE..=self.max_log_bytes).contains(&self.min_log_bytes)
            && (1..=MAX_CHUNK_BLOCKS).contains(&self.chunk_blocks);

        if is_valid { Ok(()) } else { Err(Error::Refused(format!("invalid limits: {self:?}"))) }
    }

    pub(crate) fn log_bytes(&self, size: u64) -> u64 {
        (size / 8).clamp(self.min_log_bytes, self.max_log_bytes)
    }

    pub(crate) fn segment_bytes(&self, size: u64) -> u64 {
        (self.log_bytes(size) / 8).max(self.min_log_bytes / 4).next_multiple_of(BLOCK_SIZE)
    }

    /// The most that an attachment reads and writes at a time.
    pub(crate) fn in_flight_bytes(&self, size: u64) -> u64 {
        (self.log_bytes(size) / 4).clamp(MAX_IO_BYTES as u64, 8 << 20)
    }

    /// The shortest pause between attempts.
    pub(crate) fn retry_delay(&self) -> Duration {
        self.timeout / 64
    }

    /// How long an operation tries to reach a quorum, and a peer may take for a request that involves further ones.
    pub(crate) fn operation_timeout(&self) -> Duration {
        self.timeout * 5
    }
}

pub(crate) fn validate_size(size: u64) -> Result<(), Error> {
    if size > 0 && size <= MAX_VOLUME_BYTES && size.is_multiple_of(BLOCK_SIZE) {
        return Ok(());
    }

    Err(Error::Refused(format!("a volume's size must be a multiple of {BLOCK_SIZE} bytes up to 16 TiB, not {size}")))
}

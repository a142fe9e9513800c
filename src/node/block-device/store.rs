//! The storage behind a volume.

use bytes::Bytes;

/// A store's size, and every offset and length that it is given, are multiples of this.
pub const BLOCK_SIZE: u64 = 4096;

/// The longest read or write. A discard may have any length.
pub const MAX_IO_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// This and every later call fails. The kernel gets an I/O error.
    #[error("the volume is fenced")]
    Fenced,
    /// Only this call fails. The kernel gets an I/O error.
    #[error("{0}")]
    Failed(String),
    /// The store is shutting down in this process. The request stays unanswered, and the next engine repeats it.
    #[error("the store has stopped")]
    Stopped,
}

/// An array of blocks. Calls run concurrently, and may wait for any time.
///
/// A write or discard must be durable when it is acknowledged: the file system is mounted without barriers, and the kernel
/// does not learn of an engine's restart. An engine can die in any call, which its successor then repeats. An abandoned write
/// may still take effect, but never after one that started later.
pub trait BlockStore: Sync {
    /// In bytes. It may grow, and never shrinks.
    fn size(&self) -> u64;

    fn read(&self, offset: u64, length: usize) -> impl Future<Output = Result<Bytes, StoreError>> + Send;

    fn write(&self, offset: u64, data: Bytes) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Has nothing to write, and fails as a write would. Only programs that open the device call it, such as mkfs.
    fn flush(&self) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// The range reads as zeros afterwards.
    fn discard(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), StoreError>> + Send;
}

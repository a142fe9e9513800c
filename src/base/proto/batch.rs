//! Batches of shared objects on a node stream: their encoding, and the digests with which a node resumes.

use crate::v1::master_message::Message;
use crate::v1::{Batch, BatchContent, BucketDigest, Delete, Put};
use prost::Message as _;

/// The number of buckets. Part of the protocol.
pub const BUCKETS: u32 = 1024;
/// The digest of a bucket that is empty or not held completely.
pub const NO_DIGEST: u64 = 0;
/// A batch is closed at this uncompressed size, which keeps the buffers of each stream small.
const TARGET_SIZE: usize = 64 << 10;
const MAX_SIZE: usize = 64 << 20;

/// The bucket of an object.
pub fn bucket_of(resource: &str, namespace: &str, name: &str) -> u32 {
    let bytes = [resource, "/", namespace, "/", name].into_iter().flat_map(str::bytes);
    bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) % BUCKETS
}

/// Why a batch cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum InvalidBatch {
    #[error("the master sent an invalid batch: {size} bytes exceed the limit of {MAX_SIZE}")]
    TooLarge { size: usize },
    #[error("the master sent an invalid batch: {0}")]
    Compression(#[from] lz4_flex::block::DecompressError),
    #[error("the master sent an invalid batch: expected {expected} bytes, found {actual}")]
    WrongSize { expected: usize, actual: usize },
    #[error("the master sent an invalid batch: {0}")]
    Protobuf(#[from] prost::DecodeError),
}

/// Decompresses and decodes a batch.
///
/// # Errors
/// The batch is corrupt or larger than 64 MiB.
pub fn decode(batch: &Batch) -> Result<BatchContent, InvalidBatch> {
    let size = batch.size as usize;
    if size > MAX_SIZE {
        return Err(InvalidBatch::TooLarge { size });
    }

    let raw = lz4_flex::block::decompress(&batch.lz4, size)?;
    if raw.len() != size {
        return Err(InvalidBatch::WrongSize { expected: size, actual: raw.len() });
    }

    Ok(BatchContent::decode(bytes::Bytes::from(raw))?)
}

/// A change to one object.
#[derive(Debug, Clone)]
pub enum Update {
    Put(Put),
    Delete(Delete),
}

/// Packs updates into batches of bounded size.
#[derive(Default)]
pub struct BatchWriter {
    batches: Vec<Batch>,
    content: BatchContent,
    size: usize,
    digests: Vec<BucketDigest>,
}

impl BatchWriter {
    /// Adds the updates that give a bucket this digest.
    pub fn add_bucket(&mut self, bucket: u32, digest: u64, updates: impl IntoIterator<Item = Update>) {
        for update in updates {
            if self.size >= TARGET_SIZE {
                self.digests.push(BucketDigest { bucket, digest: NO_DIGEST });
                self.close_batch();
            }

            match update {
                Update::Put(put) => {
                    self.size += put.encoded_len();
                    self.content.puts.push(put);
                }
                Update::Delete(delete) => {
                    self.size += delete.encoded_len();
                    self.content.deletes.push(delete);
                }
            }
        }

        self.digests.push(BucketDigest { bucket, digest });
    }

    fn close_batch(&mut self) {
        let raw = std::mem::take(&mut self.content).encode_to_vec();
        // The compressor's buffer is as large as its input, and batches are kept.
        let lz4 = bytes::Bytes::copy_from_slice(&lz4_flex::block::compress(&raw));
        let size = u32::try_from(raw.len()).unwrap_or(u32::MAX);
        self.batches.push(Batch { lz4, size, digests: std::mem::take(&mut self.digests) });
        self.size = 0;
    }

    pub fn finish(mut self) -> Vec<Batch> {
        if self.size > 0 {
            self.close_batch();
        }
        self.batches
    }
}

/// The digests of the buckets that a node holds completely. Kept from one stream to the next.
#[derive(Debug, Default)]
pub struct BucketDigests {
    /// By bucket; empty until a master has named a digest.
    held: Vec<u64>,
    /// During a first sync: what the node offered in `Hello`.
    offered: Vec<u64>,
    /// During a first sync: the digests received. They hold only once the sync has removed absent objects.
    pending: Option<Vec<BucketDigest>>,
}

impl BucketDigests {
    /// The value for `Hello.bucket_digests`.
    pub fn offer(&self) -> Vec<u64> {
        self.held.clone()
    }

    /// Must see every message from the master, in order.
    pub fn observe(&mut self, message: &Message) {
        match message {
            Message::Welcome(_) => {
                self.offered = std::mem::take(&mut self.held);
                self.pending = Some(Vec::new());
            }
            Message::UnchangedBuckets(unchanged) => {
                for &bucket in &unchanged.buckets {
                    let digest = self.offered.get(bucket as usize).copied().unwrap_or(NO_DIGEST);
                    self.set(bucket, digest);
                }
            }
            Message::Batch(batch) => match &mut self.pending {
                Some(pending) => pending.extend_from_slice(&batch.digests),
                None => batch.digests.iter().for_each(|entry| self.set(entry.bucket, entry.digest)),
            },
            Message::Synced(_) => {
                self.offered = Vec::new();
                for entry in self.pending.take().unwrap_or_default() {
                    self.set(entry.bucket, entry.digest);
                }
            }
            _ => {}
        }
    }

    fn set(&mut self, bucket: u32, digest: u64) {
        self.held.resize(BUCKETS as usize, NO_DIGEST);
        if let Some(held) = self.held.get_mut(bucket as usize) {
            *held = digest;
        }
    }
}

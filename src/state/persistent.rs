//! The persistent ordered map behind objects, indexes and history chunks: O(1) clone, copy on write.

/// Entries per chunk. A write copies each chunk that it touches if a view still holds it, including all reference
/// counts, and every batch leaves such a view behind. With the crate's default of 512 these copies dominated the Raft
/// thread. Smaller chunks make scans slightly slower.
const CHUNK_LEN: usize = 32;

pub(crate) type PersistentMap<K, V> = immutable_chunkmap::map::Map<K, V, CHUNK_LEN>;

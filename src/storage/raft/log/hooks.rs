//! What the log's owner can add to it.

use crate::types::Entry;
use std::io;
use std::time::Duration;

/// Encrypts entries at rest.
pub trait EntryCipher: Send + Sync {
    /// Returns the encrypted entry, or `None` if the entry is stored as it is.
    fn encrypt_entry(&self, entry: &Entry) -> io::Result<Option<Entry>>;

    /// Decrypts an entry read from disk, if it is encrypted.
    fn decrypt_entry(&self, entry: Entry) -> io::Result<Entry>;
}

/// Receives the log's measurements.
pub trait LogObserver: Send + Sync {
    /// Entries of this size were handed to the log.
    fn queued(&self, _bytes: usize) {}

    /// A group was written and synced.
    fn written(&self, _entries: u64, _duration: Duration) {}

    /// An append is known to be committed, this long after it began.
    fn committed(&self, _duration: Duration) {}
}

/// Measures nothing.
impl LogObserver for () {}

//! Key storage and the encryption configuration.

use raftsman_state::Resource;
use std::fmt;
use std::io;
use std::sync::Arc;

/// Stores a member's keys as a short text, apart from the data and readable only by its owner.
pub trait KeyStore: Send + Sync {
    /// The file, for messages.
    fn name(&self) -> String;

    /// Returns the stored text, or `None` if there is none.
    ///
    /// # Errors
    ///
    /// The store cannot be read.
    fn read(&self) -> io::Result<Option<String>>;

    /// Replaces the text atomically and durably.
    ///
    /// # Errors
    ///
    /// After an error the store holds either the old or the new text.
    fn write(&self, text: &str) -> io::Result<()>;
}

/// Configures encryption at rest.
#[derive(Clone)]
pub struct EncryptionConfig {
    /// Where the keys are stored. The first key is generated automatically.
    pub keys: Arc<dyn KeyStore>,
    /// The resources whose objects are encrypted.
    pub resources: Vec<Resource>,
}

impl fmt::Debug for EncryptionConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionConfig({}, {:?})", self.keys.name(), self.resources)
    }
}

/// An in-memory key store, for simulated members.
#[cfg(any(test, feature = "sim"))]
#[derive(Default)]
pub struct MemoryKeyStore(parking_lot::Mutex<Option<String>>);

#[cfg(any(test, feature = "sim"))]
impl KeyStore for MemoryKeyStore {
    fn name(&self) -> String {
        "disk.key".to_owned()
    }

    fn read(&self) -> io::Result<Option<String>> {
        Ok(self.0.lock().clone())
    }

    fn write(&self, text: &str) -> io::Result<()> {
        *self.0.lock() = Some(text.to_owned());
        Ok(())
    }
}

#[cfg(any(test, feature = "sim"))]
impl MemoryKeyStore {
    /// Simulates the loss of all keys.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Number of stored keys.
    pub fn count(&self) -> usize {
        let text = self.0.lock().clone().unwrap_or_default();
        text.lines().filter(|line| !line.starts_with('#')).count()
    }
}

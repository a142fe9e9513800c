//! Encrypts what a member writes to disk and decrypts what it reads. The log and the state decide what and when.

use crate::codec::{decode, encode};
use crate::encryption::filter::ResourceFilter;
use crate::encryption::key::{KEY_LEN, Key, KeyId};
use crate::encryption::keyring::Keyring;
use crate::encryption::metadata::MetadataFile;
use crate::encryption::status::{EncryptionStatus, PendingReencryption, count_objects};
use crate::encryption::{EncryptionConfig, KeyStore};
use crate::files::{REPAIR_HINT, Tree};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raftsman_state::{Resource, View};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// Maximum number of keys. Further rotations must wait until re-encryption has finished.
const MAX_KEYS: usize = 8;

/// The keys that a snapshot's sender passes to the receiver, and whether its data is fully encrypted.
type ExportedKeys = (Vec<[u8; KEY_LEN]>, bool);

pub(crate) struct Encryptor {
    /// `None` if encryption is disabled; `disabled_reason` then says why.
    key_store: Option<Arc<dyn KeyStore>>,
    disabled_reason: String,
    filter: ResourceFilter,
    keyring: RwLock<Arc<Keyring>>,
    /// Serializes key changes.
    key_lock: Mutex<()>,
    metadata: MetadataFile,
    /// A received snapshot may hold sensitive data unencrypted.
    has_plaintext: AtomicBool,
    changed: watch::Sender<()>,
    /// During re-encryption, the range of revisions that remains.
    remaining: Mutex<Option<RangeInclusive<u64>>>,
}

impl Encryptor {
    fn from_parts(
        key_store: Option<Arc<dyn KeyStore>>,
        disabled_reason: String,
        filter: ResourceFilter,
        keyring: Keyring,
        metadata: MetadataFile,
    ) -> Self {
        Self {
            key_store,
            disabled_reason,
            filter,
            keyring: RwLock::new(Arc::new(keyring)),
            key_lock: Mutex::default(),
            metadata,
            has_plaintext: AtomicBool::new(false),
            changed: watch::Sender::new(()),
            remaining: Mutex::default(),
        }
    }

    /// An encryptor without keys.
    pub(crate) fn disabled() -> Arc<Self> {
        let filter = ResourceFilter::new(Vec::new());
        Arc::new(Self::from_parts(
            None,
            "it has no keys".to_owned(),
            filter,
            Keyring::default(),
            MetadataFile::in_memory(),
        ))
    }

    /// An encryptor with a fixed key, for log tests.
    #[cfg(test)]
    pub(crate) fn for_test(resources: &[&str]) -> Arc<Self> {
        let filter = ResourceFilter::new(resources.iter().map(|name| Resource::from(*name)).collect());
        let keys: Arc<dyn KeyStore> = Arc::new(crate::encryption::MemoryKeyStore::default());
        let keyring = Keyring::default().with_primary(Key::new([7; KEY_LEN]));
        Arc::new(Self::from_parts(Some(keys), String::new(), filter, keyring, MetadataFile::in_memory()))
    }

    /// Loads the keys that the data directory needs, generating the first one on first start.
    ///
    /// # Errors
    ///
    /// A needed key is missing, or the key file is corrupt.
    pub(crate) fn open(tree: Arc<dyn Tree>, settings: Option<&EncryptionConfig>) -> io::Result<Arc<Self>> {
        let metadata = MetadataFile::open(tree)?;
        let needed = metadata.get().needed;

        let Some(EncryptionConfig { keys: key_store, resources }) = settings else {
            return match needed.first() {
                None => Ok(Self::disabled()),
                Some(key) => Err(missing_key(&metadata, *key, "this member is configured with no keys")),
            };
        };

        let name = key_store.name();
        let filter = ResourceFilter::new(resources.clone());
        let disable = |reason: String| {
            tracing::warn!(reason, "encryption at rest is disabled on this master");
            Ok(Arc::new(Self::from_parts(None, reason, filter.clone(), Keyring::default(), MetadataFile::in_memory())))
        };

        let keyring = match key_store.read() {
            Ok(Some(text)) => Keyring::parse(&text).map_err(|reason| {
                let problem = format!("{name} is damaged: {reason}");
                needed.first().map_or_else(
                    || {
                        invalid(format!(
                            "{problem}. Restore the file, or remove it if nothing is encrypted with it yet"
                        ))
                    },
                    |key| missing_key(&metadata, *key, &problem),
                )
            })?,
            Ok(None) => match needed.first() {
                Some(key) => return Err(missing_key(&metadata, *key, &format!("{name} is missing"))),
                None if resources.is_empty() => return disable("no resources are to be encrypted".to_owned()),
                None => {
                    let keyring = Keyring::default().with_primary(Key::generate()?);
                    match key_store.write(&keyring.to_text()) {
                        Ok(()) => keyring,
                        // Not fatal: no data needs a key yet, and the status reports that encryption is off.
                        Err(error) => return disable(format!("failed to store a key: {error}")),
                    }
                }
            },
            Err(error) => match needed.first() {
                Some(key) => return Err(missing_key(&metadata, *key, &error.to_string())),
                None => return disable(error.to_string()),
            },
        };

        if let Some(key) = needed.iter().find(|key| keyring.find(**key).is_none()) {
            return Err(missing_key(&metadata, *key, &format!("{name} does not hold it")));
        }

        let this = Self::from_parts(Some(key_store.clone()), String::new(), filter, keyring, metadata);
        if let Some(first) = this.primary_key_id() {
            this.require_key(first)?;
            if this.metadata.get().needed == [first] {
                this.drop_old_keys();
            }
        }

        Ok(Arc::new(this))
    }

    /// Records that the data directory needs `key`, before anything is encrypted with it.
    fn require_key(&self, key: KeyId) -> io::Result<()> {
        self.metadata.update(|stored| {
            if !stored.needed.contains(&key) {
                stored.needed.insert(0, key);
            }
        })
    }

    /// Drops all keys but the primary one, once no data needs them.
    fn drop_old_keys(&self) {
        let keyring = self.keyring.read().clone();
        if keyring.len() == 1 {
            return;
        }
        let primary = keyring.primary_only();
        if let Some(key_store) = &self.key_store
            && let Err(error) = key_store.write(&primary.to_text())
        {
            tracing::info!(%error, file = key_store.name(), "failed to remove old keys from the key file; all but the first are no longer needed and can be removed");
        }
        *self.keyring.write() = Arc::new(primary);
    }

    /// The key that encrypts; `None` if encryption is disabled.
    fn primary_key(&self) -> Option<Arc<Key>> {
        self.key_store.as_ref()?;
        self.keyring.read().primary().cloned()
    }

    pub(crate) fn primary_key_id(&self) -> Option<KeyId> {
        self.primary_key().map(|key| key.id)
    }

    /// Records that the data directory was empty, so that it needs no re-encryption.
    pub(crate) fn mark_new(&self) {
        if let Some(key) = self.primary_key_id()
            && let Err(error) = self.metadata.update(|stored| stored.settled = Some((key, self.filter.names())))
        {
            tracing::warn!(%error, "failed to update the encryption metadata; the disk will be re-encrypted unnecessarily");
        }
    }

    /// Records that sensitive data was written unencrypted.
    pub(crate) fn mark_plaintext(&self) {
        if !self.has_plaintext.swap(true, Ordering::AcqRel) {
            self.changed.send_replace(());
        }
    }

    pub(crate) fn encrypts(&self, resource: &Resource) -> bool {
        self.key_store.is_some() && self.filter.matches(resource)
    }

    /// See [`ResourceFilter::may_match_txn`].
    pub(crate) fn may_need_encryption(&self, txn: &[u8]) -> bool {
        self.key_store.is_some() && self.filter.may_match_txn(txn)
    }

    /// Appends `plaintext` to `out`, encrypted and bound to `context`.
    pub(crate) fn encrypt(&self, context: &[u8], plaintext: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let key = self.primary_key().ok_or_else(|| io::Error::other("no encryption key is available"))?;
        key.encrypt(context, plaintext, out)
    }

    /// Whether `ciphertext` is encrypted with the primary key.
    pub(crate) fn is_current(&self, ciphertext: &[u8]) -> bool {
        KeyId::split(ciphertext).is_some_and(|(id, _)| self.primary_key_id() == Some(id))
    }

    /// Decrypts data bound to `context`.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::NotFound`] if its key is missing, [`io::ErrorKind::InvalidData`] if it is corrupt.
    pub(crate) fn decrypt(&self, context: &[u8], ciphertext: &[u8]) -> io::Result<Vec<u8>> {
        let damaged = || invalid(format!("encrypted data is damaged. {REPAIR_HINT}"));
        let (id, rest) = KeyId::split(ciphertext).ok_or_else(damaged)?;

        let keyring = self.keyring.read().clone();
        let Some(key) = keyring.find(id) else {
            return Err(missing_key(
                &self.metadata,
                id,
                &match &self.key_store {
                    Some(key_store) => format!("{} does not hold it", key_store.name()),
                    None => self.disabled_reason.clone(),
                },
            ));
        };

        key.decrypt(context, rest).ok_or_else(damaged)
    }

    /// Exports the keys for the receiver of a snapshot.
    pub(crate) fn export_keys(&self) -> io::Result<Bytes> {
        let exported: ExportedKeys = (self.keyring.read().secrets(), !self.needs_reencryption());
        encode(&exported).map(Bytes::from)
    }

    /// Returns an encryptor that can also decrypt a peer's data, and whether that data was fully encrypted.
    pub(crate) fn with_peer_keys(&self, exported: &[u8]) -> io::Result<(Self, bool)> {
        let (secrets, settled): ExportedKeys = decode(exported)?;
        let keyring = self.keyring.read().with_decryption_keys(secrets);
        let encryptor = Self::from_parts(
            self.key_store.clone(),
            self.disabled_reason.clone(),
            self.filter.clone(),
            keyring,
            MetadataFile::in_memory(),
        );
        Ok((encryptor, settled))
    }

    /// Generates a new primary key.
    ///
    /// # Errors
    ///
    /// Encryption is disabled, the keys cannot be written, or too many old keys are still needed.
    pub(crate) fn rotate(&self) -> io::Result<()> {
        let _guard = self.key_lock.lock();
        let Some(key_store) = &self.key_store else {
            return Err(io::Error::other(format!(
                "nothing is encrypted on this master's disk: {}",
                self.disabled_reason
            )));
        };

        let keyring = self.keyring.read().clone();
        if keyring.len() >= MAX_KEYS {
            return Err(io::Error::other("earlier keys are still in use: wait until re-encryption has finished"));
        }

        let key = Key::generate()?;
        let id = key.id;
        let keyring = keyring.with_primary(key);
        key_store.write(&keyring.to_text()).map_err(|error| {
            let text = format!(
                "{error}. If {} is managed externally, add a new key (`head -c 32 /dev/urandom | base64`) before the others and restart this master",
                key_store.name()
            );
            io::Error::new(error.kind(), text)
        })?;

        self.require_key(id)?;
        *self.keyring.write() = Arc::new(keyring);
        self.changed.send_replace(());
        Ok(())
    }

    /// Notifies whenever [`Encryptor::needs_reencryption`] may have changed.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Whether some data on disk may be unencrypted or encrypted with an old key.
    pub(crate) fn needs_reencryption(&self) -> bool {
        let Some(key) = self.primary_key_id() else { return false };
        let settled = self.metadata.get().settled == Some((key, self.filter.names()));
        !settled || self.has_plaintext.load(Ordering::Acquire)
    }

    /// Sets the range of revisions that remains to be re-encrypted.
    pub(super) fn set_remaining(&self, revisions: Option<RangeInclusive<u64>>) {
        *self.remaining.lock() = revisions;
    }

    /// Starts a re-encryption; everything written from now on is encrypted correctly.
    pub(super) fn begin_reencryption(&self) {
        self.has_plaintext.store(false, Ordering::Release);
    }

    /// Records that everything was re-encrypted with `key`, and drops the older keys.
    pub(super) fn finish_reencryption(&self, key: KeyId) -> io::Result<()> {
        let _guard = self.key_lock.lock();
        if self.primary_key_id() != Some(key) || self.has_plaintext.load(Ordering::Acquire) {
            // Another pass is needed.
            return Ok(());
        }
        self.metadata.update(|stored| {
            stored.needed = vec![key];
            stored.settled = Some((key, self.filter.names()));
        })?;
        self.drop_old_keys();
        Ok(())
    }

    /// Returns the status for display. `files` is the number of old log files.
    pub(crate) fn status(&self, view: &View, files: u64) -> EncryptionStatus {
        let off = self.key_store.is_none().then(|| self.disabled_reason.clone());

        let left = self.needs_reencryption().then(|| {
            let revisions = self.remaining.lock().clone().unwrap_or(0..=u64::MAX);
            PendingReencryption {
                objects: count_objects(view, |resource| self.filter.matches(resource), revisions),
                files,
            }
        });

        EncryptionStatus {
            key: self.primary_key_id().map(|key| key.to_string()),
            file: self.key_store.as_ref().map(|key_store| key_store.name()).unwrap_or_default(),
            resources: self.filter.names(),
            off,
            left,
        }
    }
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// The error for a missing key that is needed to read the data.
fn missing_key(metadata: &MetadataFile, key: KeyId, reason: &str) -> io::Error {
    let text = format!(
        "{reason}, and parts of {} are encrypted with key {key}. Restore this master's keys. If they are lost, so is the data encrypted with them. {REPAIR_HINT}",
        metadata.display_path()
    );
    io::Error::new(io::ErrorKind::NotFound, text)
}

//! Writes a backup block by block.

use crate::block::{self, BlockKind, TARGET_BLOCK_BYTES};
use crate::encryption::{Cipher, FileKey};
use crate::hashing::Hashing;
use crate::header::Header;
use crate::{BackupError, KeyFile, Manifest, Passphrase, Record};
use raftsman_state::View;
use serde::{Deserialize, Serialize};
use std::io::Write;

/// The totals stored in the end block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub objects: u64,
    /// The size of the objects before compression.
    pub bytes: u64,
    /// Keys and certificates.
    pub keys: u64,
}

/// Writes a backup, which is complete only after [`Writer::finish`].
pub struct Writer<W> {
    out: Hashing<W>,
    cipher: Option<Cipher>,
    block_number: u64,
    pending: Vec<u8>,
    totals: Totals,
}

impl<W: Write> Writer<W> {
    /// Writes the header and manifest. The backup is encrypted if there is a passphrase.
    ///
    /// # Errors
    ///
    /// Writing or key derivation fails.
    pub fn begin(out: W, manifest: &Manifest, passphrase: Option<&Passphrase>) -> Result<Self, BackupError> {
        let mut out = Hashing::new(out);
        let (key, encryption) = passphrase.map(FileKey::generate).transpose()?.unzip();

        let header_digest = Header { encryption }.write(&mut out)?;
        let cipher = key.map(|key| key.bind(header_digest));

        let mut writer = Self { out, cipher, block_number: 0, pending: Vec::new(), totals: Totals::default() };
        writer.write_block(BlockKind::Manifest, &encode("the manifest", manifest)?)?;

        Ok(writer)
    }

    fn write_block(&mut self, kind: BlockKind, content: &[u8]) -> Result<(), BackupError> {
        block::write(&mut self.out, self.cipher.as_ref(), self.block_number, kind, content)?;
        self.block_number += 1;
        Ok(())
    }

    /// Adds a key or certificate.
    ///
    /// # Errors
    /// The output fails.
    pub fn add_key(&mut self, file: &KeyFile) -> Result<(), BackupError> {
        self.totals.keys += 1;
        self.write_block(BlockKind::KeyFile, &encode(&file.name, file)?)
    }

    /// Adds an object.
    ///
    /// # Errors
    /// The output fails.
    pub fn add_object(&mut self, record: &Record) -> Result<(), BackupError> {
        let before = self.pending.len();
        postcard::to_extend(record, &mut self.pending).map_err(|error| BackupError::unencodable(&record.key, error))?;

        self.totals.objects += 1;
        self.totals.bytes += (self.pending.len() - before) as u64;
        if self.pending.len() >= TARGET_BLOCK_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), BackupError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let pending = std::mem::take(&mut self.pending);
        self.write_block(BlockKind::Objects, &pending)?;
        self.pending = pending;
        self.pending.clear();
        Ok(())
    }

    /// Writes the end block and checksum, and returns the output.
    ///
    /// # Errors
    ///
    /// The output fails.
    pub fn finish(mut self) -> Result<(W, Totals), BackupError> {
        self.flush()?;
        let totals = self.totals;
        self.write_block(BlockKind::End, &encode("the end", &totals)?)?;
        let digest = self.out.digest();
        let mut out = self.out.inner;
        out.write_all(&digest).and_then(|()| out.flush()).map_err(BackupError::io("write the backup"))?;
        Ok((out, totals))
    }
}

fn encode<T: Serialize>(name: &str, value: &T) -> Result<Vec<u8>, BackupError> {
    postcard::to_vec(value).map_err(|error| BackupError::unencodable(name, error))
}

/// Writes a complete backup of `view`, filling in the manifest's revision, epoch, counts and key names.
///
/// # Errors
///
/// The output fails.
pub fn write_view<W: Write>(
    out: W,
    mut manifest: Manifest,
    view: &View,
    keys: &[KeyFile],
    passphrase: Option<&Passphrase>,
) -> Result<(W, Totals), BackupError> {
    manifest.update_from_view(view);
    manifest.keys = keys.iter().map(|file| file.name.clone()).collect();

    let mut writer = Writer::begin(out, &manifest, passphrase)?;
    for file in keys {
        writer.add_key(file)?;
    }
    for (_, table) in view.tables() {
        for object in table.list(None, None) {
            writer.add_object(&Record::from(&**object))?;
        }
    }

    writer.finish()
}

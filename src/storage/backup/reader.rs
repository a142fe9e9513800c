//! Reads and verifies a backup.

use crate::block::{BlockKind, RawBlock};
use crate::encryption::{Cipher, FileKey};
use crate::hashing::{DIGEST_LEN, Hashing};
use crate::header::{Header, read_exact_or};
use crate::{BackupError, Damage, KeyFile, Manifest, Passphrase, Record, Totals};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io::Read;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A key or certificate.
    Key(KeyFile),
    /// An object.
    Object(Record),
}

/// Streams a backup. Its items can be trusted only after the end has been reached without an error.
pub struct Reader<R> {
    input: Hashing<R>,
    cipher: Option<Cipher>,
    manifest: Manifest,
    block_number: u64,
    content: Vec<u8>,
    offset: usize,
    totals: Totals,
    counts: BTreeMap<String, u64>,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header and manifest.
    ///
    /// # Errors
    ///
    /// The file is not a backup, has a newer format or is corrupt, or the passphrase is wrong.
    pub fn open(input: R, passphrase: Option<&Passphrase>) -> Result<Self, BackupError> {
        let mut input = Hashing::new(input);
        let (header, digest) = Header::read(&mut input)?;
        let cipher = match (&header.encryption, passphrase) {
            (None, _) => None,
            (Some(_), None) => return Err(BackupError::NeedsPassphrase),
            (Some(encryption), Some(passphrase)) => Some(FileKey::derive(encryption, passphrase)?.bind(digest)),
        };

        let (kind, content) = RawBlock::read(&mut input, 0)?.decode(cipher.as_ref(), 0)?;
        if kind != BlockKind::Manifest {
            return Err(BackupError::corrupt(0, Damage::MissingManifest));
        }

        Ok(Self {
            input,
            cipher,
            manifest: decode(&content, 0)?,
            block_number: 1,
            content: Vec::new(),
            offset: 0,
            totals: Totals::default(),
            counts: BTreeMap::new(),
            ended: false,
        })
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    pub fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    /// The totals read so far.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The number of file bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.input.bytes
    }

    /// Returns the next item, or `None` once the whole file has been verified.
    ///
    /// # Errors
    ///
    /// The backup is corrupt or truncated.
    pub fn next_item(&mut self) -> Result<Option<Item>, BackupError> {
        loop {
            if self.offset < self.content.len() {
                return self.next_record().map(|record| Some(Item::Object(record)));
            }
            if self.ended {
                return Ok(None);
            }

            let block_number = self.block_number;
            let (kind, content) =
                RawBlock::read(&mut self.input, block_number)?.decode(self.cipher.as_ref(), block_number)?;
            self.block_number += 1;

            match kind {
                BlockKind::Manifest => return Err(BackupError::corrupt(block_number, Damage::DuplicateManifest)),
                BlockKind::KeyFile => {
                    self.totals.keys += 1;
                    return Ok(Some(Item::Key(decode(&content, block_number)?)));
                }
                BlockKind::Objects => {
                    self.content = content;
                    self.offset = 0;
                }
                BlockKind::End => self.verify_end(block_number, &decode(&content, block_number)?)?,
            }
        }
    }

    /// Reads and verifies the rest of the file.
    ///
    /// # Errors
    ///
    /// The backup is corrupt or truncated.
    pub fn drain(&mut self) -> Result<Totals, BackupError> {
        while self.next_item()?.is_some() {}
        Ok(self.totals)
    }

    fn next_record(&mut self) -> Result<Record, BackupError> {
        let rest = self.content.get(self.offset..).unwrap_or_default();
        let (record, left): (Record, &[u8]) = postcard::take_from_bytes(rest)
            .map_err(|error| BackupError::corrupt(self.block_number - 1, Damage::ObjectEncoding(error)))?;
        let length = rest.len() - left.len();
        if record.body.at.is_some_and(|offset| offset as usize > record.body.json.len()) {
            return Err(BackupError::corrupt(self.block_number - 1, Damage::ResourceVersionOffset(record.key)));
        }

        self.offset += length;
        self.totals.objects += 1;
        self.totals.bytes += length as u64;
        match self.counts.get_mut(record.key.resource.as_str()) {
            Some(count) => *count += 1,
            None => {
                self.counts.insert(record.key.resource.as_str().to_owned(), 1);
            }
        }

        Ok(record)
    }

    fn verify_end(&mut self, block_number: u64, declared: &Totals) -> Result<(), BackupError> {
        self.ended = true;

        let computed = self.input.digest();
        let mut stored = [0; DIGEST_LEN];
        read_exact_or(&mut self.input, &mut stored, BackupError::Truncated { block: block_number + 1 })?;
        if computed != stored {
            return Err(BackupError::corrupt(block_number, Damage::FileChecksum));
        }

        let mut more = [0];
        if self.input.read(&mut more).map_err(BackupError::io("read the backup"))? != 0 {
            return Err(BackupError::corrupt(block_number, Damage::DataAfterEnd));
        }

        if *declared != self.totals || self.counts != self.manifest.counts {
            return Err(BackupError::corrupt(block_number, Damage::ObjectCounts));
        }

        Ok(())
    }
}

fn decode<T: DeserializeOwned>(content: &[u8], block_number: u64) -> Result<T, BackupError> {
    match postcard::take_from_bytes(content) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(BackupError::corrupt(block_number, Damage::BytesAfterValue)),
        Err(error) => Err(BackupError::corrupt(block_number, Damage::BlockEncoding(error))),
    }
}

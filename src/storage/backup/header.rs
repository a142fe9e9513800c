//! The file header: magic, format version and encryption parameters.

use crate::encryption::KdfParams;
use crate::{BackupError, Damage};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io::{Read, Write};

const MAGIC: &[u8; 16] = b"RAFTSMAN-BACKUP\n";

/// The format version that is written. This and older versions can be read.
pub(crate) const VERSION: u16 = 1;

const MAX_HEADER_BYTES: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The key derivation parameters; `None` if the backup is not encrypted.
    #[serde(rename = "sealing")]
    pub(crate) encryption: Option<KdfParams>,
}

impl Header {
    fn encode(&self) -> Result<Vec<u8>, BackupError> {
        let content = postcard::to_vec(self).map_err(|error| BackupError::unencodable("header", error))?;

        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&(content.len() as u16).to_le_bytes());
        out.extend_from_slice(&content);
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        Ok(out)
    }

    /// Writes the header and returns its digest, which binds the blocks to it.
    pub(crate) fn write(&self, out: &mut impl Write) -> Result<[u8; 32], BackupError> {
        let bytes = self.encode()?;
        out.write_all(&bytes).map_err(BackupError::io("write the backup"))?;
        Ok(Sha256::digest(&bytes).into())
    }

    /// Reads the header and returns it with its digest.
    pub(crate) fn read(input: &mut impl Read) -> Result<(Self, [u8; 32]), BackupError> {
        let mut bytes = vec![0; MAGIC.len() + 4];
        read_exact_or(input, &mut bytes, BackupError::NotABackup)?;
        if !bytes.starts_with(MAGIC) {
            return Err(BackupError::NotABackup);
        }

        let number = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        let version = number(MAGIC.len());
        let length = usize::from(number(MAGIC.len() + 2));
        if version > VERSION {
            return Err(BackupError::Version { found: version, supported: VERSION });
        }

        let corrupt = |damage| BackupError::corrupt(0, damage);
        if length > MAX_HEADER_BYTES {
            return Err(corrupt(Damage::HeaderTooLong));
        }

        let start = bytes.len();
        bytes.resize(start + length + 4, 0);
        read_exact_or(input, &mut bytes[start..], BackupError::Truncated { block: 0 })?;
        let (head, sum) = bytes.split_at(bytes.len() - 4);
        if crc32fast::hash(head).to_le_bytes() != *sum {
            return Err(corrupt(Damage::HeaderChecksum));
        }

        let header = postcard::from_bytes(&head[start..]).map_err(|_| corrupt(Damage::HeaderEncoding))?;
        Ok((header, Sha256::digest(&bytes).into()))
    }
}

/// Whether the input starts with the magic bytes of a backup.
///
/// # Errors
///
/// Reading fails.
pub fn is_backup(input: impl Read) -> std::io::Result<bool> {
    let mut start = Vec::new();
    input.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(start == MAGIC)
}

/// Fills `buffer`, returning `on_eof` if the input ends first.
pub(crate) fn read_exact_or(input: &mut impl Read, buffer: &mut [u8], on_eof: BackupError) -> Result<(), BackupError> {
    input.read_exact(buffer).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => on_eof,
        _ => BackupError::Io { what: "read the backup", source: error },
    })
}

//! Verifies the checksums of a backup without its passphrase.

use crate::block::{BlockKind, RawBlock};
use crate::hashing::{DIGEST_LEN, Hashing};
use crate::header::{Header, read_exact_or};
use crate::{BackupError, Damage};
use std::io::Read;

/// The result of a checksum-only verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSummary {
    pub encrypted: bool,
    /// The number of blocks, including the manifest and the end block.
    pub blocks: u64,
    /// The file size.
    pub bytes: u64,
}

/// Reads the whole file and verifies every checksum.
///
/// # Errors
///
/// The file is not a backup, is corrupt or is truncated.
pub fn verify_checksums(input: impl Read) -> Result<FileSummary, BackupError> {
    let mut input = Hashing::new(input);
    let (header, _) = Header::read(&mut input)?;

    let mut blocks = 0;
    loop {
        let raw = RawBlock::read(&mut input, blocks)?;
        blocks += 1;
        if raw.kind == BlockKind::End {
            break;
        }
    }

    let computed = input.digest();
    let mut stored = [0; DIGEST_LEN];
    read_exact_or(&mut input, &mut stored, BackupError::Truncated { block: blocks })?;
    let mut more = [0];
    let has_trailing_data = input.read(&mut more).map_err(BackupError::io("read the backup"))? != 0;
    if computed != stored || has_trailing_data {
        return Err(BackupError::corrupt(blocks - 1, Damage::FileChecksum));
    }

    Ok(FileSummary { encrypted: header.encryption.is_some(), blocks, bytes: input.bytes })
}

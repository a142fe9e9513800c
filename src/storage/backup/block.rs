//! Blocks: framing, checksum, compression and encryption.

use crate::encryption::Cipher;
use crate::header::read_exact_or;
use crate::{BackupError, Damage, Unwritable};
use std::io::{Read, Write};

/// An objects block is flushed when it reaches this size.
pub(crate) const TARGET_BLOCK_BYTES: usize = 1 << 20;

/// A larger block indicates corruption; no object comes close.
const MAX_BLOCK_BYTES: usize = 256 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockKind {
    Manifest = 1,
    KeyFile = 2,
    Objects = 3,
    End = 4,
}

impl BlockKind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Manifest, Self::KeyFile, Self::Objects, Self::End].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A block as stored in the file.
pub(crate) struct RawBlock {
    pub(crate) kind: BlockKind,
    content: Vec<u8>,
}

pub(crate) fn write(
    out: &mut impl Write,
    cipher: Option<&Cipher>,
    number: u64,
    kind: BlockKind,
    content: &[u8],
) -> Result<(), BackupError> {
    if content.len() > MAX_BLOCK_BYTES / 2 {
        return Err(BackupError::Unwritable(Unwritable::LargeBlock { bytes: content.len() }));
    }

    let mut compressed = lz4_flex::block::compress_prepend_size(content);
    if let Some(cipher) = cipher {
        cipher.encrypt(number, kind as u8, &mut compressed)?;
    }

    let mut head = [kind as u8, 0, 0, 0, 0];
    head[1..].copy_from_slice(&(compressed.len() as u32).to_le_bytes());
    let mut crc = crc32fast::Hasher::new();
    crc.update(&head);
    crc.update(&compressed);

    for part in [&head[..], &compressed, &crc.finalize().to_le_bytes()] {
        out.write_all(part).map_err(BackupError::io("write the backup"))?;
    }

    Ok(())
}

impl RawBlock {
    /// Reads the next block and verifies its checksum.
    pub(crate) fn read(input: &mut impl Read, number: u64) -> Result<Self, BackupError> {
        let truncated = || BackupError::Truncated { block: number };
        let corrupt = |damage| BackupError::corrupt(number, damage);

        let mut head = [0; 5];
        read_exact_or(input, &mut head, truncated())?;
        let length = u32::from_le_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let kind = BlockKind::from_byte(head[0]).ok_or_else(|| corrupt(Damage::UnknownBlockKind))?;
        if length > MAX_BLOCK_BYTES {
            return Err(corrupt(Damage::BlockTooLarge));
        }

        // Grow as data arrives, so that a corrupt length allocates nothing.
        let mut content = Vec::new();
        input.take(length as u64).read_to_end(&mut content).map_err(BackupError::io("read the backup"))?;
        if content.len() < length {
            return Err(truncated());
        }

        let mut stored = [0; 4];
        read_exact_or(input, &mut stored, truncated())?;
        let mut crc = crc32fast::Hasher::new();
        crc.update(&head);
        crc.update(&content);
        if crc.finalize().to_le_bytes() != stored {
            return Err(corrupt(Damage::BlockChecksum));
        }

        Ok(Self { kind, content })
    }

    /// Decrypts and decompresses the content.
    pub(crate) fn decode(self, cipher: Option<&Cipher>, number: u64) -> Result<(BlockKind, Vec<u8>), BackupError> {
        let compressed = match cipher {
            Some(cipher) => cipher.decrypt(number, self.kind as u8, self.content)?,
            None => self.content,
        };

        let corrupt = |damage| BackupError::corrupt(number, damage);
        let (size, rest) =
            lz4_flex::block::uncompressed_size(&compressed).map_err(|error| corrupt(Damage::Compression(error)))?;
        if size > MAX_BLOCK_BYTES {
            return Err(corrupt(Damage::BlockTooLarge));
        }

        let content = lz4_flex::block::decompress(rest, size).map_err(|error| corrupt(Damage::Compression(error)))?;
        if content.len() != size {
            return Err(corrupt(Damage::DecompressedLength));
        }

        Ok((self.kind, content))
    }
}

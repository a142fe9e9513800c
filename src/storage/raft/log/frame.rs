//! Framing: the on-disk format of all log data, in stamped and checksummed sectors.
//!
//! A frame takes whole blocks of [`BLOCK`] bytes, so a synced block is never rewritten (until its segment is recycled)
//! and no write needs a read first. Each sector carries a stamp and its own CRC32C. A disk writes a sector atomically
//! (see [`crate::files`]), so every sector of a torn frame is valid: either new or the previous contents. **A sector
//! that is neither zeroed nor valid is corrupt**, even in the last frame. This distinguishes a flipped bit from a torn
//! write.

use crate::files::SECTOR;

/// Frame alignment in bytes: a memory page, and the physical sector size of most disks.
pub(crate) const BLOCK: usize = 4096;

/// Size of the sector trailer: frame number, incarnation, part number, and the CRC32C of all preceding bytes; little
/// endian.
const TRAILER_BYTES: usize = 8 + 4 + 4 + 4;

/// Bytes of frame contents per sector.
const PAYLOAD_BYTES: usize = SECTOR - TRAILER_BYTES;

/// Size of the length prefix before the contents.
const PREFIX_BYTES: usize = 4;

/// Identifies a frame, and so distinguishes a recycled segment's old sectors from new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// Incremented for every frame.
    pub(crate) number: u64,
    /// Incremented on every open, so that a torn frame is never mixed up with a later one of the same number.
    pub(crate) incarnation: u32,
}

/// A decoded sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sector {
    /// Never written.
    Empty,
    /// Part of a frame: the frame's stamp and the part number.
    Part(Stamp, u32),
    Corrupt,
}

/// The result of decoding at a possible frame start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decoded {
    /// A complete frame, with its length on disk.
    Complete { stamp: Stamp, contents: Vec<u8>, length: usize },
    /// The start of an incompletely written frame.
    Torn(Stamp),
    /// No frame starts here. Holds the number of the frame that this sector belongs to, if any.
    Absent(Option<u64>),
    /// Corruption at this relative offset.
    Corrupt(usize),
}

/// Returns the on-disk size of a frame with `contents` bytes of contents.
pub(crate) fn framed_len(contents: usize) -> usize {
    sectors(contents).div_ceil(BLOCK / SECTOR) * BLOCK
}

fn sectors(contents: usize) -> usize {
    (PREFIX_BYTES + contents).div_ceil(PAYLOAD_BYTES)
}

/// Appends a frame with the concatenation of `pieces` (at most 4 GiB) to `out`.
pub(crate) fn encode(stamp: Stamp, pieces: &[&[u8]], out: &mut Vec<u8>) {
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    let begin = out.len();
    out.reserve(framed_len(length));

    let prefix = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
    let mut part = 0;
    let mut remaining = PAYLOAD_BYTES;
    for mut piece in std::iter::once(prefix.as_slice()).chain(pieces.iter().copied()) {
        while !piece.is_empty() {
            if remaining == 0 {
                finish_sector(stamp, part, out);
                part += 1;
                remaining = PAYLOAD_BYTES;
            }

            let (now, rest) = piece.split_at(remaining.min(piece.len()));
            out.extend_from_slice(now);
            remaining -= now.len();
            piece = rest;
        }
    }

    out.resize(out.len() + remaining, 0);
    finish_sector(stamp, part, out);
    out.resize(begin + framed_len(length), 0);
}

/// Appends the trailer of the current sector.
fn finish_sector(stamp: Stamp, part: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&stamp.number.to_le_bytes());
    out.extend_from_slice(&stamp.incarnation.to_le_bytes());
    out.extend_from_slice(&part.to_le_bytes());
    let sum = crc32c::crc32c(&out[out.len() - (SECTOR - 4)..]);
    out.extend_from_slice(&sum.to_le_bytes());
}

pub(crate) fn decode_sector(bytes: &[u8]) -> Sector {
    let (Some((covered, sum)), true) = (bytes.split_last_chunk::<4>(), bytes.len() == SECTOR) else {
        return Sector::Corrupt;
    };

    // The checksum of zeroes is not zero, so a valid sector never looks empty.
    if *sum == [0; 4] && *bytes == [0; SECTOR] {
        return Sector::Empty;
    }
    if crc32c::crc32c(covered) != u32::from_le_bytes(*sum) {
        return Sector::Corrupt;
    }

    let stamp = Stamp { number: u64_at(covered, PAYLOAD_BYTES), incarnation: u32_at(covered, PAYLOAD_BYTES + 8) };
    Sector::Part(stamp, u32_at(covered, PAYLOAD_BYTES + 12))
}

/// Decodes the frame at the start of `bytes`, which must extend to the end of the file or at least of the frame.
pub(crate) fn decode(bytes: &[u8]) -> Decoded {
    let Some(first) = bytes.get(..SECTOR) else {
        return Decoded::Absent(None);
    };

    let stamp = match decode_sector(first) {
        Sector::Empty => return Decoded::Absent(None),
        Sector::Corrupt => return Decoded::Corrupt(0),
        Sector::Part(stamp, 0) => stamp,
        Sector::Part(stamp, _) => return Decoded::Absent(Some(stamp.number)),
    };

    let length = u32_at(first, 0) as usize;
    if framed_len(length) > bytes.len() {
        return Decoded::Corrupt(0);
    }

    let mut contents = Vec::with_capacity(length + PAYLOAD_BYTES);
    let mut torn = false;
    for (part, bytes) in bytes.as_chunks::<SECTOR>().0.iter().take(sectors(length)).enumerate() {
        match decode_sector(bytes) {
            Sector::Corrupt => return Decoded::Corrupt(part * SECTOR),
            sector => torn |= sector != Sector::Part(stamp, part as u32),
        }
        contents.extend_from_slice(&bytes[if part == 0 { PREFIX_BYTES } else { 0 }..PAYLOAD_BYTES]);
    }

    if torn {
        return Decoded::Torn(stamp);
    }

    contents.truncate(length);
    Decoded::Complete { stamp, contents, length: framed_len(length) }
}

/// Returns the highest frame number of any sector in `bytes`, and that sector's offset.
pub(crate) fn newest_number(bytes: &[u8]) -> Option<(u64, usize)> {
    let parts = bytes.as_chunks::<SECTOR>().0.iter().enumerate().filter_map(|(at, bytes)| match decode_sector(bytes) {
        Sector::Part(stamp, _) => Some((stamp.number, at * SECTOR)),
        Sector::Empty | Sector::Corrupt => None,
    });
    parts.max_by_key(|(number, _)| *number)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..).and_then(|rest| rest.first_chunk()).map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(|rest| rest.first_chunk()).map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STAMPED: Stamp = Stamp { number: 7, incarnation: 3 };

    fn sample_frame(length: usize) -> (Vec<u8>, Vec<u8>) {
        let contents: Vec<u8> = (0..length).map(|n| (n * 31 % 251) as u8).collect();
        let mut out = Vec::new();
        encode(STAMPED, &[&contents[..length / 3], &contents[length / 3..]], &mut out);
        (contents, out)
    }

    #[test]
    fn a_frame_holds_its_contents() {
        for length in [
            0,
            1,
            PAYLOAD_BYTES - PREFIX_BYTES,
            PAYLOAD_BYTES - PREFIX_BYTES + 1,
            2100,
            4096,
            8 * PAYLOAD_BYTES - PREFIX_BYTES,
            100_000,
        ] {
            let (contents, out) = sample_frame(length);
            assert_eq!((out.len(), out.len() % BLOCK), (framed_len(length), 0));
            assert_eq!(decode(&out), Decoded::Complete { stamp: STAMPED, contents, length: out.len() });
        }

        assert_eq!(framed_len(8 * PAYLOAD_BYTES - PREFIX_BYTES), BLOCK);
        assert_eq!(framed_len(8 * PAYLOAD_BYTES - PREFIX_BYTES + 1), 2 * BLOCK);
        assert_eq!(decode(&[0; BLOCK]), Decoded::Absent(None));
        assert_ne!(crc32c::crc32c(&[0; SECTOR - 4]), 0);
    }

    proptest! {
        /// A flipped bit in a frame's sectors is corruption; one in the padding of its last block is ignored.
        #[test]
        fn a_flipped_bit_is_damage(length in 0..9000usize, at in any::<prop::sample::Index>(), bit in 0..8) {
            let (contents, mut out) = sample_frame(length);
            let at = at.index(out.len());
            out[at] ^= 1u8 << bit;
            let used = sectors(length) * SECTOR;
            if at < used {
                prop_assert_eq!(decode(&out), Decoded::Corrupt(at / SECTOR * SECTOR));
            } else {
                let whole = Decoded::Complete { stamp: STAMPED, contents, length: out.len() };
                prop_assert_eq!(decode(&out), whole);
            }
        }

        /// A mix of old and new sectors is neither corruption nor a complete frame.
        #[test]
        fn a_torn_frame_is_no_damage(length in 0..9000usize, old in any::<bool>(), new in any::<u64>()) {
            let (contents, out) = sample_frame(length);
            let mut before = Vec::new();
            if old {
                encode(Stamp { number: 7, incarnation: 2 }, &[&contents], &mut before);
            }
            before.resize(out.len(), 0);

            let count = sectors(length);
            let mut all = true;
            for part in 0..count {
                let bytes = part * SECTOR..(part + 1) * SECTOR;
                if new >> (part % 64) & 1 == 1 {
                    before[bytes.clone()].copy_from_slice(&out[bytes]);
                } else {
                    all = false;
                }
            }

            let none = (0..count).all(|part| new >> (part % 64) & 1 == 0);
            match decode(&before) {
                Decoded::Complete { stamp, .. } if stamp == STAMPED => prop_assert!(all),
                Decoded::Complete { .. } => prop_assert!(none && old),
                Decoded::Torn(_) => prop_assert!(!all),
                Decoded::Absent(_) => prop_assert!(new & 1 == 0 && !old),
                Decoded::Corrupt(at) => panic!("damage at {at}"),
            }
        }
    }
}

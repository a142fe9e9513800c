//! A single-entry write-ahead journal for log operations, replayed by the next supervisor after a crash. The encoding
//! is read across versions.

use jiff::Timestamp;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const FIELDS: usize = 10;
const ENTRY_BYTES: usize = FIELDS * 8;

/// The next operation. Idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    None,
    /// Append a spool's lines to the log, starting at its offset.
    Write {
        stream: usize,
        /// End offset in the spool.
        end: u64,
        /// Also write an unfinished line.
        last: bool,
        /// The timestamp of the lines.
        time: Timestamp,
    },
    /// Truncate a compacted spool. The entry holds the offset after compaction.
    Truncate {
        stream: usize,
        /// The new length in bytes.
        to: u64,
    },
}

/// The state of a log before an action, and the action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct JournalEntry {
    /// The log file's inode.
    pub inode: u64,
    /// The log file's length in bytes.
    pub length: u64,
    /// For each spool, the number of bytes already written to the log.
    pub offsets: [u64; 2],
    pub action: Action,
}

impl JournalEntry {
    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let (kind, stream, slot, time) = match self.action {
            Action::None => (1, 0, 0, Timestamp::UNIX_EPOCH),
            Action::Write { stream, end, last, time } => (if last { 3 } else { 2 }, stream, end, time),
            Action::Truncate { stream, to } => (4, stream, to, Timestamp::UNIX_EPOCH),
        };

        let fields: [u64; FIELDS] = [
            kind,
            self.inode,
            self.length,
            self.offsets[0],
            self.offsets[1],
            stream as u64,
            slot,
            time.as_second().cast_unsigned(),
            u64::from(time.subsec_nanosecond().cast_unsigned()),
            0,
        ];

        let mut bytes = [0; ENTRY_BYTES];
        for (field, slot) in fields.iter().zip(bytes.as_chunks_mut().0) {
            *slot = field.to_le_bytes();
        }
        bytes
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let mut fields = [0u64; FIELDS];
        for (field, slot) in fields.iter_mut().zip(bytes.as_chunks().0) {
            *field = u64::from_le_bytes(*slot);
        }

        let [kind, inode, length, first, second, stream, slot, seconds, nanoseconds, _] = fields;
        let stream = usize::try_from(stream).ok().filter(|stream| *stream < 2)?;
        let action = match kind {
            1 => Action::None,
            2 | 3 => Action::Write {
                stream,
                end: slot,
                last: kind == 3,
                time: Timestamp::new(seconds.cast_signed(), i32::try_from(nanoseconds).ok()?).ok()?,
            },
            4 => Action::Truncate { stream, to: slot },
            _ => return None,
        };

        Some(Self { inode, length, offsets: [first, second], action })
    }
}

#[derive(Debug)]
pub(super) struct Journal(File);

impl Journal {
    /// Opens the journal, creating it if necessary, and returns its entry.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Option<JournalEntry>)> {
        let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
        let mut bytes = [0; ENTRY_BYTES];
        let entry = match file.read_exact_at(&mut bytes, 0) {
            Ok(()) => JournalEntry::decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(error),
        };
        Ok((Self(file), entry))
    }

    /// Replaces the entry. A single write within one page cannot be torn by a signal.
    pub(super) fn write(&self, entry: &JournalEntry) -> io::Result<()> {
        self.0.write_all_at(&entry.encode(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_round_trips() {
        let time = Timestamp::new(1_795_000_000, 123_456_789).unwrap();
        for action in [
            Action::None,
            Action::Write { stream: 1, end: 1 << 40, last: false, time },
            Action::Write { stream: 0, end: 0, last: true, time },
            Action::Truncate { stream: 1, to: 77 },
        ] {
            let entry = JournalEntry { inode: u64::MAX, length: 5, offsets: [6, 7], action };
            assert_eq!(JournalEntry::decode(&entry.encode()), Some(entry));
        }

        assert_eq!(JournalEntry::decode(&[0; ENTRY_BYTES]), None);
        assert_eq!(JournalEntry::decode(&[0xff; ENTRY_BYTES]), None);
    }
}

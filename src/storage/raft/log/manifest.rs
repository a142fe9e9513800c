//! The log's manifest file: its owner and rarely changing metadata.
//!
//! It has two slots, written alternately, so that the newest contents are never overwritten. If a crash tears one slot,
//! the other remains. A slot that is neither complete nor torn is corrupt.

use crate::codec::{decode, encode};
use crate::files::{File, Files};
use crate::log::corruption::Corruption;
use crate::log::frame::{self, BLOCK, Decoded, Stamp};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::sync::Arc;

pub(crate) const NAME: &str = "manifest";
const TEMP_NAME: &str = "manifest.new";

/// Version of the file format in this directory.
const FORMAT_VERSION: u32 = 1;

/// The member to which a log belongs. The manifest and every segment record it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    cluster: String,
    member: u64,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster {}", self.member, self.cluster)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    form: u32,
    pub(crate) owner: Owner,
    /// Incremented on every open.
    pub(crate) incarnation: u32,
    /// The newest segment that may hold data. It and all earlier ones, back to the first needed, must exist.
    pub(crate) newest: u64,
    /// Groups up to this number were synced and must exist.
    pub(crate) durable: u64,
    /// This member lost its disk and has not caught up yet: it must not vote.
    pub(crate) rejoining: bool,
}

pub(crate) struct Manifest {
    file: Arc<dyn File>,
    contents: Contents,
    /// The newest number seen in any slot.
    number: u64,
    next_slot: u64,
}

impl Manifest {
    /// Creates the manifest in a directory that has none.
    pub(crate) fn create(files: &dyn Files, cluster: &str, member: u64) -> io::Result<Self> {
        let owner = Owner { cluster: cluster.to_owned(), member };
        let contents =
            Contents { form: FORMAT_VERSION, owner, incarnation: 0, newest: 0, durable: 0, rejoining: false };

        if files.list()?.iter().any(|name| name == TEMP_NAME) {
            files.remove(TEMP_NAME)?;
        }
        let file = files.create(TEMP_NAME)?;
        file.allocate(2 * BLOCK as u64)?;

        let mut this = Self { file, contents, number: 0, next_slot: 0 };
        this.store()?;

        files.rename(TEMP_NAME, NAME)?;
        files.sync_dir()?;
        this.file = files.open(NAME)?;

        Ok(this)
    }

    /// Opens the manifest and verifies its owner.
    pub(crate) fn open(files: &dyn Files, cluster: &str, member: u64) -> io::Result<Self> {
        let directory = files.display_path();
        let file = files.open(NAME)?;
        let size = file.size()?;
        if size != 2 * BLOCK as u64 {
            return Err(Corruption::error(
                &directory,
                NAME,
                size.min(2 * BLOCK as u64),
                format!("unexpected size of {size} bytes"),
            ));
        }

        let mut newest: Option<(u64, u64, Vec<u8>)> = None;
        let mut number = 0;
        for slot in 0..2 {
            let offset = slot * BLOCK as u64;
            let mut bytes = vec![0; BLOCK];
            file.read_at(&mut bytes, offset)?;

            number = frame::newest_number(&bytes).map_or(number, |(newest_in_slot, _)| number.max(newest_in_slot));
            match frame::decode(&bytes) {
                Decoded::Corrupt(at) => {
                    return Err(Corruption::error(&directory, NAME, offset + at as u64, "checksum mismatch"));
                }
                Decoded::Complete { stamp, contents, .. }
                    if newest.as_ref().is_none_or(|(n, ..)| *n < stamp.number) =>
                {
                    newest = Some((stamp.number, slot, contents));
                }
                Decoded::Complete { .. } | Decoded::Torn(_) | Decoded::Absent(_) => {}
            }
        }

        let Some((_, slot, bytes)) = newest else {
            return Err(Corruption::error(&directory, NAME, 0, "neither of its two copies is complete"));
        };

        let invalid = |error: io::Error| Corruption::error(&directory, NAME, slot * BLOCK as u64, error.to_string());
        let contents: Contents = decode(&bytes).map_err(invalid)?;
        if contents.form != FORMAT_VERSION {
            return Err(io::Error::other(format!(
                "{directory} has format version {}, but this version of raftsman supports {FORMAT_VERSION}: use the version that wrote it",
                contents.form
            )));
        }

        let owner = &contents.owner;
        if owner.cluster != cluster || owner.member != member {
            return Err(io::Error::other(format!(
                "{directory} belongs to {owner}: give member {member} of cluster {cluster} its own data directory"
            )));
        }

        Ok(Self { file, contents, number, next_slot: 1 - slot })
    }

    pub(crate) fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Updates the contents durably.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut Contents)) -> io::Result<()> {
        change(&mut self.contents);
        self.store()
    }

    fn store(&mut self) -> io::Result<()> {
        let bytes = encode(&self.contents)?;
        if frame::framed_len(bytes.len()) > BLOCK {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the cluster ID is too long"));
        }

        self.number += 1;
        let stamp = Stamp { number: self.number, incarnation: self.contents.incarnation };
        let mut out = Vec::new();
        frame::encode(stamp, &[&bytes], &mut out);

        self.file.write_at(&out, self.next_slot * BLOCK as u64)?;
        self.file.sync_data()?;
        self.next_slot = 1 - self.next_slot;
        Ok(())
    }
}

//! The manifest of a tree: its entries in order, with the digests of their content.

use super::frames::{FrameReader, FrameWriter};
use crate::attributes::{Attributes, is_superuser};
use crate::content::{Blocks, Digest};
use crate::entry::{Entry, at};
use crate::walk::{Visited, Walk};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub entry: Entry,
    /// The blocks that are not all zeros, by offset.
    pub blocks: BTreeMap<u64, Digest>,
}

fn digests(file: &File, size: u64) -> io::Result<BTreeMap<u64, Digest>> {
    let mut digests = BTreeMap::new();
    let mut blocks = Blocks::new(file, size)?;
    while let Some(block) = blocks.next_block()? {
        digests.extend(block.digest().map(|digest| (block.offset, digest)));
    }
    Ok(digests)
}

fn next_record(walk: &mut Walk) -> io::Result<Option<Record>> {
    let Some(Visited { mut entry, metadata, file }) = walk.next_entry()? else { return Ok(None) };
    if entry.path.as_os_str().is_empty() && !is_superuser() {
        entry.attributes = Attributes::default();
    }

    let blocks = match file {
        Some(file) => digests(&file, metadata.len()).map_err(at(&entry.path))?,
        None => BTreeMap::new(),
    };
    Ok(Some(Record { entry, blocks }))
}

/// Writes the manifest of the tree at `root`.
///
/// # Errors
/// A file cannot be read, or the output cannot be written.
pub fn describe(root: &Path, output: &mut dyn Write) -> io::Result<()> {
    let mut manifest = FrameWriter::new(output)?;
    let mut walk = Walk::new(root)?;

    while let Some(record) = next_record(&mut walk)? {
        manifest.send(&record)?;
    }
    manifest.end()
}

/// The first file in which two trees differ.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    pub path: PathBuf,
    pub what: &'static str,
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} {}", Path::new(".").join(&self.path), self.what)
    }
}

fn difference(source: Option<Record>, copy: Option<Record>) -> Option<Difference> {
    let (record, what) = match (source, copy) {
        (None, None) => return None,
        (Some(source), Some(copy)) if source == copy => return None,
        (Some(source), Some(copy)) if source.entry.path == copy.entry.path => {
            let is_same_content = source.entry.kind == copy.entry.kind && source.blocks == copy.blocks;
            (source, if is_same_content { "differs in its owner, mode, time or attributes" } else { "differs" })
        }
        (Some(source), Some(copy)) if copy.entry.path < source.entry.path => (copy, "is only in the copy"),
        (None, Some(copy)) => (copy, "is only in the copy"),
        (Some(source), _) => (source, "is missing from the copy"),
    };

    Some(Difference { path: record.entry.path, what })
}

/// Compares the tree at `root` with the manifest of its copy.
///
/// # Errors
/// A file cannot be read, or the manifest is incomplete.
pub fn compare(root: &Path, manifest: &mut dyn Read) -> io::Result<Option<Difference>> {
    let mut manifest = FrameReader::new(manifest)?;
    let mut walk = Walk::new(root)?;

    loop {
        let source = next_record(&mut walk)?;
        let is_end = source.is_none();

        let difference = difference(source, manifest.receive()?);
        // The pass skipped such a file too, so the copy would equal what is left.
        if walk.vanished > 0 {
            return Ok(Some(Difference {
                path: PathBuf::new(),
                what: "holds a file that was listed but could not be opened",
            }));
        }
        if is_end || difference.is_some() {
            return Ok(difference);
        }
    }
}

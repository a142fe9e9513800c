//! Merges the source's tree with the target's manifest, and writes the changes that the target needs.
//!
//! The target is still being described while the changes are applied to it. That is safe, because a change is sent only once
//! the manifest has passed its path. The exception is a file with several names: changing one changes what a later one was
//! described as. Those later names are described as links, whose content is never trusted, and links are always sent.

use super::Change;
use super::frames::{FrameReader, FrameWriter};
use super::manifest::Record;
use crate::content::{BLOCK_SIZE, Block, Blocks};
use crate::entry::{Entry, Kind, at};
use crate::walk::{Visited, Walk};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// Writes the changes that turn the tree that `manifest` describes into the one at `root`. If that tree changes meanwhile,
/// the result is some mixture of its states, which a later pass corrects.
///
/// # Errors
/// A file cannot be read, the manifest is incomplete, or the output cannot be written.
pub fn diff(root: &Path, manifest: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    let mut manifest = FrameReader::new(manifest)?;
    let next = manifest.receive()?;
    let mut merge = Merge { manifest, next, changes: FrameWriter::new(output)?, directories: Vec::new() };

    let mut walk = Walk::new(root)?;
    while let Some(visited) = walk.next_entry()? {
        let path = visited.entry.path.clone();
        merge.advance_to(Some(&path))?;
        merge.update(visited).map_err(at(&path))?;
    }

    merge.advance_to(None)?;
    merge.changes.end()
}

struct Merge<'a, 'b> {
    manifest: FrameReader<'a>,
    /// The first record of the manifest that has not been merged.
    next: Option<Record>,
    changes: FrameWriter<'b>,
    /// The directories that the walk is in. They get their attributes last, because changes in them alter their time.
    directories: Vec<Entry>,
}

impl Merge<'_, '_> {
    fn take_record(&mut self, is_wanted: impl Fn(&Path) -> bool) -> io::Result<Option<Record>> {
        let record = self.next.take_if(|record| is_wanted(&record.entry.path));
        if record.is_some() {
            self.next = self.manifest.receive()?;
        }
        Ok(record)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        while self.take_record(|other| other.starts_with(path))?.is_some() {}
        self.changes.send(&Change::Remove(path.to_owned()))
    }

    /// Removes what only the target has before `path`, and finishes the directories that end there. `None` is the end.
    fn advance_to(&mut self, path: Option<&Path>) -> io::Result<()> {
        while let Some(extra) = self.take_record(|other| path.is_none_or(|path| other < path))? {
            self.remove(&extra.entry.path)?;
        }

        while let Some(directory) =
            self.directories.pop_if(|open| path.is_none_or(|path| !path.starts_with(&open.path)))
        {
            self.changes.send(&Change::Finish(directory.path, directory.attributes))?;
        }
        Ok(())
    }

    fn update(&mut self, Visited { entry, metadata, file }: Visited) -> io::Result<()> {
        let old = self.take_record(|other| other == entry.path)?;
        let was_directory = old.as_ref().is_some_and(|old| old.entry.kind == Kind::Directory);

        if entry.kind == Kind::Directory {
            if !was_directory {
                self.changes.send(&Change::Create(entry.path.clone(), Kind::Directory))?;
            }
            self.directories.push(entry);
            return Ok(());
        }
        if was_directory {
            self.remove(&entry.path)?;
        }

        match (&entry.kind, file, old) {
            (Kind::HardLink(_), _, _) => return self.changes.send(&Change::Create(entry.path, entry.kind)),
            (_, Some(file), Some(old)) if matches!(old.entry.kind, Kind::File { .. }) => {
                return self.patch_file(entry, &file, metadata.len(), old);
            }
            (_, None, Some(old)) if old.entry == entry => return Ok(()),
            (_, file, _) => {
                self.changes.send(&Change::Create(entry.path.clone(), entry.kind.clone()))?;
                if let Some(file) = file {
                    self.send_content(&file, metadata.len())?;
                }
            }
        }

        self.changes.send(&Change::Finish(entry.path, entry.attributes))
    }

    fn send_content(&mut self, file: &File, size: u64) -> io::Result<()> {
        let mut blocks = Blocks::new(file, size)?;
        while let Some(block) = blocks.next_block()? {
            self.send_block(&block)?;
        }
        Ok(())
    }

    fn send_block(&mut self, block: &Block<'_>) -> io::Result<()> {
        for extent in &block.extents {
            let offset = block.offset + extent.start as u64;
            self.changes.send(&Change::Write { offset, length: extent.len() as u64 })?;
            self.changes.send_bytes(&block.bytes[extent.clone()])?;
        }
        Ok(())
    }

    /// Sends the blocks of a file that differ from `old`. An unchanged file causes no message.
    fn patch_file(&mut self, entry: Entry, file: &File, size: u64, mut old: Record) -> io::Result<()> {
        let mut open = Some(Change::Open(entry.path.clone(), size));

        let mut blocks = Blocks::new(file, size)?;
        while let Some(block) = blocks.next_block()? {
            if old.blocks.remove(&block.offset) == block.digest() {
                continue;
            }

            self.send_once(&mut open)?;
            if block.has_holes() {
                self.changes.send(&Change::Clear { offset: block.offset, length: block.bytes.len() as u64 })?;
            }
            self.send_block(&block)?;
        }

        // The source has a hole in place of the remaining blocks.
        for offset in old.blocks.into_keys().filter(|offset| *offset < size) {
            self.send_once(&mut open)?;
            self.changes.send(&Change::Clear { offset, length: BLOCK_SIZE.min(size - offset) })?;
        }

        if old.entry.kind != entry.kind {
            self.send_once(&mut open)?;
        }
        if open.is_some() && old.entry == entry {
            return Ok(());
        }
        self.changes.send(&Change::Finish(entry.path, entry.attributes))
    }

    fn send_once(&mut self, change: &mut Option<Change>) -> io::Result<()> {
        change.take().map_or(Ok(()), |change| self.changes.send(&change))
    }
}

//! Applies a stream of changes to the target.

use super::Change;
use super::frames::FrameReader;
use crate::content::ZEROS;
use crate::destination::{Destination, close};
use crate::entry::{Kind, at};
use raftsman_runtime::tar_reader::invalid;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Applies the output of [`diff`](super::diff()) to the tree at `root`, and makes the tree durable.
///
/// # Errors
/// The stream is incomplete or reaches outside the tree, or a write fails.
pub fn apply(root: &Path, changes: &mut dyn Read) -> io::Result<()> {
    let mut changes = FrameReader::new(changes)?;
    let mut target = Target { destination: Destination::new(File::open(root)?), path: PathBuf::new(), file: None };

    while let Some(change) = changes.receive()? {
        target.apply(change, &mut changes).map_err(at(&target.path))?;
    }
    target.destination.sync()
}

struct Target {
    destination: Destination,
    /// The path that the current change is about.
    path: PathBuf,
    file: Option<File>,
}

impl Target {
    fn apply(&mut self, change: Change, changes: &mut FrameReader<'_>) -> io::Result<()> {
        match change {
            Change::Remove(path) => {
                self.path = path;
                self.destination.remove(&self.path)
            }
            Change::Create(path, kind) => {
                self.path = path;
                self.file = self.destination.create(&self.path, &kind)?;
                if let Kind::File { size } = kind { self.open_file()?.set_len(size) } else { Ok(()) }
            }
            Change::Open(path, size) => {
                self.path = path;
                self.file.insert(self.destination.open(&self.path)?).set_len(size)
            }
            Change::Clear { offset, length } => clear(self.open_file()?, offset, length),
            Change::Write { offset, length } => self.open_file()?.write_all_at(changes.receive_bytes(length)?, offset),
            Change::Finish(path, attributes) => {
                self.path = path;
                self.file.take().map_or(Ok(()), close)?;
                self.destination.set_attributes(&self.path, &attributes)
            }
        }
    }

    fn open_file(&self) -> io::Result<&File> {
        self.file.as_ref().ok_or_else(|| invalid("content was sent without a file"))
    }
}

fn clear(file: &File, offset: u64, length: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length) {
        Err(Errno::OPNOTSUPP) => {}
        punched => return Ok(punched?),
    }

    for done in (0..length).step_by(ZEROS.len()) {
        let count = (length - done).min(ZEROS.len() as u64);
        file.write_all_at(&ZEROS[..count as usize], offset.saturating_add(done))?;
    }
    Ok(())
}

//! A spool file between a container's pipe and its log. Data that has left the pipe survives there if the supervisor
//! dies.

use crate::supervisor::log::lines::Stream;
use crate::supervisor::output::{Output, ReadOutcome};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The spool of one stream. Its length is the authoritative count of bytes taken from the pipe.
#[derive(Debug)]
pub(super) struct Spool {
    file: File,
    pub length: u64,
}

impl Spool {
    pub(super) fn path(directory: &Path, stream: Stream) -> PathBuf {
        directory.join(format!("{}.spool", stream.name()))
    }

    /// Opens the spool, creating it if necessary.
    pub(super) fn open(directory: &Path, stream: Stream) -> io::Result<Self> {
        let path = Self::path(directory, stream);
        let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
        let length = file.metadata()?.len();
        Ok(Self { file, length })
    }

    /// Appends at most `limit` bytes from `output`.
    pub(super) fn append_from(&mut self, output: &mut Output, limit: usize) -> io::Result<ReadOutcome> {
        let outcome = output.move_to(&self.file, self.length, limit)?;
        if let ReadOutcome::Bytes(moved) = outcome {
            self.length += moved as u64;
        }
        Ok(outcome)
    }

    /// Fills `buffer` from offset `from`.
    pub(super) fn read(&self, from: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, from)
    }

    /// Copies the data after `from` to the start of the file and returns its length, which must not exceed `from`.
    pub(super) fn copy_to_front(&self, from: u64) -> io::Result<u64> {
        let mut rest = vec![0; usize::try_from(self.length - from).unwrap_or_default()];
        self.read(from, &mut rest)?;
        self.file.write_all_at(&rest, 0)?;
        Ok(rest.len() as u64)
    }

    pub(super) fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        self.length = length;
        Ok(())
    }
}

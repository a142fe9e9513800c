//! The container log writer. No output is lost or duplicated if the supervisor is killed.
//!
//! Output is spliced from the container's pipe into a spool file ([`spool`]), and written from there to the log file as
//! lines ([`file`]). Each write is first recorded, with its timestamp, in a journal ([`journal`]). A new supervisor
//! replays that entry and writes the same bytes at the same offset, or the missing part of them, so readers following
//! the log notice nothing.

mod file;
mod journal;
mod lines;
mod spool;
mod tail;

use crate::supervisor::output::{Output, ReadOutcome};
use crate::supervisor::spill::is_out_of_space;
use file::LogFile;
pub(crate) use file::rotated_path;
use jiff::Timestamp;
use journal::{Action, Journal, JournalEntry};
pub(crate) use lines::{MAX_LINE_BYTES, Stream};
use spool::Spool;
use std::fs;
use std::io;
use std::path::Path;
pub(crate) use tail::tail_message;

/// Maximum bytes moved from a pipe at once.
const CHUNK_SIZE: usize = 64 << 10;
/// Size of the read buffer: an unfinished line plus one chunk.
pub(crate) const BUFFER_SIZE: usize = CHUNK_SIZE + MAX_LINE_BYTES + 1;
/// A spool is compacted once this many of its bytes are in the log.
const COMPACT_THRESHOLD: u64 = 256 << 10;
/// Relative to the container's directory.
const JOURNAL_FILE: &str = "log.step";

/// What to do with output after the last newline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnfinishedLine {
    /// Leave it in the spool until the rest of the line arrives.
    Keep,
    /// Write it as a partial entry, because no more will arrive.
    Write,
}

/// The log of one container.
#[derive(Debug)]
pub(crate) struct LogWriter {
    file: LogFile,
    spools: [Spool; 2],
    /// For each spool, the number of bytes already written to the log.
    offsets: [u64; 2],
    journal: Journal,
    /// Some output was taken from the pipe but could not be written to the log.
    behind: bool,
    /// Bytes discarded since the log was last writable.
    pub lost: u64,
}

impl LogWriter {
    /// Opens the log with empty spools and journal. An existing log file is appended to.
    pub(crate) fn create(directory: &Path, path: &Path) -> io::Result<Self> {
        remove_work_files(directory)?;
        Self::resume(directory, path)
    }

    /// Continues from an earlier supervisor's state, replaying its last journal entry.
    pub(crate) fn resume(directory: &Path, path: &Path) -> io::Result<Self> {
        let file = LogFile::open(path)?;
        let spools = [Spool::open(directory, Stream::Stdout)?, Spool::open(directory, Stream::Stderr)?];
        let (journal, entry) = Journal::open(&directory.join(JOURNAL_FILE))?;
        let mut log = Self { file, spools, offsets: [0, 0], journal, behind: true, lost: 0 };
        if let Some(entry) = entry {
            log.replay(&entry)?;
        }
        log.record(Action::None)?;
        Ok(log)
    }

    fn replay(&mut self, entry: &JournalEntry) -> io::Result<()> {
        self.offsets = entry.offsets;
        match entry.action {
            Action::None => {}
            Action::Truncate { stream, to } => self.spools[stream].truncate(to)?,
            Action::Write { stream, end, last, time } => {
                let from = entry.offsets[stream];
                let mut bytes = vec![0; usize::try_from(end.saturating_sub(from)).unwrap_or_default()];
                self.spools[stream].read(from, &mut bytes)?;

                let mut out = Vec::new();
                let consumed = lines::format_lines(&bytes, Stream::ALL[stream], &format_time(time), last, &mut out);

                // A different inode means that the file was rotated, which happens only after the write completed.
                if self.file.inode == entry.inode {
                    // The file is shorter than recorded if it was truncated externally.
                    let done = self.file.length.saturating_sub(entry.length);
                    let rest = usize::try_from(done).ok().and_then(|done| out.get(done..)).unwrap_or_default();
                    if let Err(error) = self.file.append(rest) {
                        self.file.truncate(entry.length)?;
                        return if is_out_of_space(&error) { Ok(()) } else { Err(error) };
                    }
                }

                self.offsets[stream] += consumed as u64;
            }
        }

        for (offset, spool) in self.offsets.iter_mut().zip(&self.spools) {
            *offset = (*offset).min(spool.length);
        }
        Ok(())
    }

    fn record(&self, action: Action) -> io::Result<()> {
        let inode = self.file.inode;
        let length = self.file.length;
        self.journal.write(&JournalEntry { inode, length, offsets: self.offsets, action })
    }

    /// Moves available output to the log. After an error, the data is still in the pipe or the spool.
    pub(crate) fn ingest(&mut self, output: &mut Output, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
        if self.behind {
            self.catch_up(buffer)?;
        }

        let stream = output.stream as usize;
        self.compact(stream)?;
        let outcome = self.spools[stream].append_from(output, CHUNK_SIZE)?;
        if matches!(outcome, ReadOutcome::Bytes(_)) {
            self.behind = true;
            self.write(stream, UnfinishedLine::Keep, buffer)?;
            self.behind = false;
        }

        Ok(outcome)
    }

    /// The last `length` bytes ingested, for attached clients.
    pub(crate) fn last_chunk<'a>(&self, stream: Stream, length: usize, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let spool = &self.spools[stream as usize];
        let bytes = &mut buffer[..length];
        spool.read(spool.length.saturating_sub(length as u64), bytes)?;
        Ok(bytes)
    }

    /// Discards output that cannot be written, so that the container does not block.
    pub(crate) fn discard(&mut self, output: &mut Output, buffer: &mut [u8]) -> io::Result<ReadOutcome> {
        let stream = output.stream as usize;
        self.lost += self.spools[stream].length - self.offsets[stream];
        self.offsets[stream] = self.spools[stream].length;
        let outcome = output.read(buffer);
        if let ReadOutcome::Bytes(read) = outcome {
            self.lost += read as u64;
        }
        self.record(Action::None)?;
        Ok(outcome)
    }

    /// Writes any unfinished lines. Call once the container has exited and its outputs are drained.
    pub(crate) fn close(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        (0..2).try_for_each(|stream| self.write(stream, UnfinishedLine::Write, buffer))
    }

    fn catch_up(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        (0..2).try_for_each(|stream| self.write(stream, UnfinishedLine::Keep, buffer))?;
        self.behind = false;
        Ok(())
    }

    /// Writes the lines of a spool that are not in the log yet.
    fn write(&mut self, stream: usize, unfinished: UnfinishedLine, buffer: &mut [u8]) -> io::Result<()> {
        let mut out = Vec::new();
        loop {
            let from = self.offsets[stream];
            let length = self.spools[stream].length;
            let count = usize::try_from(length - from).unwrap_or(usize::MAX).min(buffer.len());
            let bytes = &mut buffer[..count];
            self.spools[stream].read(from, bytes)?;
            let end = from + count as u64;

            let time = Timestamp::now();
            let last = unfinished == UnfinishedLine::Write && end == length;
            out.clear();
            let consumed = lines::format_lines(bytes, Stream::ALL[stream], &format_time(time), last, &mut out);
            if consumed == 0 {
                return Ok(());
            }

            if self.file.would_overflow(out.len()) {
                self.file.rotate()?;
            }
            self.record(Action::Write { stream, end, last, time })?;
            self.file.append(&out)?;
            self.offsets[stream] += consumed as u64;

            if end == length {
                return Ok(());
            }
        }
    }

    /// Drops the logged part of a spool, once that is most of it.
    fn compact(&mut self, stream: usize) -> io::Result<()> {
        let from = self.offsets[stream];
        let spool = &mut self.spools[stream];
        if from < COMPACT_THRESHOLD || spool.length - from > from {
            return Ok(());
        }

        let to = spool.copy_to_front(from)?;
        self.offsets[stream] = 0;
        let truncated = self.record(Action::Truncate { stream, to }).and_then(|()| self.spools[stream].truncate(to));
        if truncated.is_err() {
            // The data after the old offset is untouched.
            self.offsets[stream] = from;
        }

        // Clear the entry before appending, or a replay would truncate the new data.
        self.record(Action::None)?;
        truncated
    }
}

/// Removes the spools and the journal, once the container's exit is recorded.
pub(crate) fn remove_work_files(directory: &Path) -> io::Result<()> {
    let names = Stream::ALL.map(|stream| Spool::path(directory, stream));
    for path in names.iter().chain([&directory.join(JOURNAL_FILE)]) {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn format_time(time: Timestamp) -> String {
    format!("{time:.9}")
}

#[cfg(test)]
mod tests;

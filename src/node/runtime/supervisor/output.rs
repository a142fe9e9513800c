//! Sources of container output: two named pipes, or a terminal.
//!
//! The container opens its pipes for both reading and writing. If the supervisor is killed, the container blocks
//! instead of getting SIGPIPE, and the next supervisor reopens the pipes by name. If the container exits meanwhile, the
//! agent's descriptors preserve the content. A terminal cannot be reopened and is lost with its supervisor.

use crate::supervisor::log::Stream;
use nix::sys::stat::Mode;
use raftsman_sys as sys;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Above this fill level the writer will soon block (a pipe holds 64 KiB).
const NEARLY_FULL_BYTES: usize = 32 << 10;

#[derive(Debug)]
pub(crate) struct Output {
    /// The stream under which the output is logged.
    pub stream: Stream,
    pub eof: bool,
    /// The last write to the log failed.
    pub stalled: bool,
    file: File,
    source: Source,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Pipe,
    Terminal,
    /// The log's file system does not support splice(2), so the data is copied.
    PipeWithoutSplice,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    Bytes(usize),
    WouldBlock,
    Eof,
}

fn pipe_path(directory: &Path, stream: Stream) -> PathBuf {
    directory.join(format!("{}.pipe", stream.name()))
}

/// Opens the pipes of an existing container, for reading or just to keep them open.
pub(crate) fn open_pipes(directory: &Path) -> Vec<(Stream, File)> {
    let open = |stream| {
        OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_NONBLOCK)
            .open(pipe_path(directory, stream))
            .map(|file| (stream, file))
    };
    Stream::ALL.into_iter().filter_map(|stream| open(stream).ok()).collect()
}

impl Output {
    fn new(stream: Stream, file: File, source: Source) -> Self {
        Self { stream, eof: false, stalled: false, file, source }
    }

    /// Creates a named pipe. Returns our end and the container's.
    pub(crate) fn pipe(directory: &Path, stream: Stream) -> io::Result<(Self, OwnedFd)> {
        let path = pipe_path(directory, stream);
        let _ = std::fs::remove_file(&path);
        nix::unistd::mkfifo(&path, Mode::from_bits_truncate(0o600))?;
        let reader = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(&path)?;
        let writer = OpenOptions::new().read(true).write(true).open(&path)?;
        Ok((Self::new(stream, reader, Source::Pipe), writer.into()))
    }

    /// Reopens the pipes of an existing container.
    pub(crate) fn reopen(directory: &Path) -> Vec<Self> {
        open_pipes(directory).into_iter().map(|(stream, file)| Self::new(stream, file, Source::Pipe)).collect()
    }

    /// Wraps a pseudoterminal master.
    pub(crate) fn terminal(master: OwnedFd) -> Self {
        Self::new(Stream::Stdout, File::from(master), Source::Terminal)
    }

    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> ReadOutcome {
        match self.file.read(buffer) {
            Ok(0) => ReadOutcome::Eof,
            Ok(read) => ReadOutcome::Bytes(read),
            Err(error) if is_retryable(&error) => ReadOutcome::WouldBlock,
            // A terminal returns EIO once its other side is closed.
            Err(_) => ReadOutcome::Eof,
        }
    }

    /// Moves at most `limit` bytes to `offset` in `file`. If a splice fails, the data stays in the pipe.
    pub(crate) fn move_to(&mut self, file: &File, offset: u64, limit: usize) -> io::Result<ReadOutcome> {
        if self.source == Source::Pipe {
            match sys::splice(&self.file, file, offset, limit) {
                Ok(0) => return Ok(ReadOutcome::Eof),
                Ok(moved) => return Ok(ReadOutcome::Bytes(moved)),
                Err(error) if is_retryable(&error) => return Ok(ReadOutcome::WouldBlock),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.source = Source::PipeWithoutSplice,
                Err(error) => return Err(error),
            }
        }

        let mut buffer = vec![0; limit];
        let outcome = self.read(&mut buffer);
        if let ReadOutcome::Bytes(read) = outcome {
            file.write_all_at(&buffer[..read], offset)?;
        }

        Ok(outcome)
    }

    /// Whether the writer will soon block. Always true for sources that cannot be spliced.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.source != Source::Pipe
            || sys::bytes_available(self.file.as_raw_fd()).is_ok_and(|count| count > NEARLY_FULL_BYTES)
    }
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

impl AsFd for Output {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

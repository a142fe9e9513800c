//! Clients attached to a container's standard streams.

use crate::supervisor::log::Stream;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use crate::supervisor::create::set_nonblocking;

/// Backpressure: above this many buffered bytes, the container's output is not read.
const HIGH_WATER: usize = 256 << 10;
/// A client that reads nothing for this long is dropped, so that it cannot block the container forever.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// One output stream to an attached client.
#[derive(Debug)]
pub(crate) struct Sink {
    /// Non-blocking.
    pub file: File,
    /// Bytes not yet written.
    pub pending: Vec<u8>,
    last_progress: Instant,
}

impl Sink {
    /// Writes as much as possible. Returns false if the client is gone or stalled.
    pub(crate) fn flush(&mut self) -> bool {
        match self.file.write(&self.pending) {
            Ok(written) => {
                self.pending.drain(..written);
                self.last_progress = Instant::now();
                true
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                self.last_progress.elapsed() < STALL_TIMEOUT
            }
            Err(_) => false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Attachment {
    /// The container's id.
    pub container: String,
    /// The client's input.
    pub stdin: Option<File>,
    /// Standard output and error.
    pub sinks: [Option<Sink>; 2],
}

impl Attachment {
    /// Takes the stdin, stdout and stderr descriptors sent with the request.
    pub(crate) fn new(container: String, [stdin, stdout, stderr]: [Option<OwnedFd>; 3]) -> io::Result<Self> {
        let file = |fd: Option<OwnedFd>| -> io::Result<Option<File>> {
            if let Some(fd) = &fd {
                set_nonblocking(fd)?;
            }
            Ok(fd.map(File::from))
        };
        let sink = |fd| -> io::Result<Option<Sink>> {
            Ok(file(fd)?.map(|file| Sink { file, pending: Vec::new(), last_progress: Instant::now() }))
        };
        Ok(Self { container, stdin: file(stdin)?, sinks: [sink(stdout)?, sink(stderr)?] })
    }

    /// Queues output for this client.
    pub(crate) fn push(&mut self, stream: Stream, bytes: &[u8]) {
        if let Some(sink) = &mut self.sinks[stream as usize] {
            if sink.pending.is_empty() {
                sink.last_progress = Instant::now();
            }
            sink.pending.extend_from_slice(bytes);
        }
        self.flush();
    }

    /// Writes pending output and drops sinks whose client is gone or stalled.
    pub(crate) fn flush(&mut self) {
        for sink in &mut self.sinks {
            if sink.as_mut().is_some_and(|sink| !sink.pending.is_empty() && !sink.flush()) {
                *sink = None;
            }
        }
    }

    /// Whether any sink is above the high-water mark.
    pub(crate) fn is_full(&self) -> bool {
        self.sinks.iter().flatten().any(|sink| sink.pending.len() > HIGH_WATER)
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.sinks.iter().flatten().any(|sink| !sink.pending.is_empty())
    }

    /// Reads client input. Returns `Some(0)` at EOF and `None` if there is nothing to read.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Option<usize> {
        let read = match self.stdin.as_mut()?.read(buffer) {
            Ok(read) => read,
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                return None;
            }
            Err(_) => 0,
        };
        if read == 0 {
            self.stdin = None;
        }
        Some(read)
    }
}

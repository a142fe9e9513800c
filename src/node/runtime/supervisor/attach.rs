//! Clients attached to a container's standard streams.
//!
//! A client gets all output. One that does not read blocks its container's output until it disconnects, as with containerd.

use crate::supervisor::create::set_nonblocking;
use crate::supervisor::log::Stream;
use nix::fcntl::{FcntlArg, fcntl};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;

/// Backpressure: above this many buffered bytes, the container's output is not read.
const HIGH_WATER: usize = 256 << 10;

/// One output stream to an attached client.
#[derive(Debug)]
pub(crate) struct Sink {
    /// Non-blocking.
    pub file: File,
    /// Bytes not yet written.
    pub pending: Vec<u8>,
}

impl Sink {
    /// Writes as much as possible. Returns false if the client is gone.
    fn flush(&mut self) -> bool {
        match self.file.write(&self.pending) {
            Ok(written) => {
                self.pending.drain(..written);
                true
            }
            Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }

    /// Enlarges the pipe until it holds all pending output. Waiting for the client instead would lose that output when the
    /// pod has completed and this process is stopped.
    fn finish(mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }

        let capacity = fcntl(&self.file, FcntlArg::F_GETPIPE_SZ)?;
        let pending = i32::try_from(self.pending.len()).map_err(io::Error::other)?;
        fcntl(&self.file, FcntlArg::F_SETPIPE_SZ(capacity.saturating_add(pending)))?;

        match self.file.write_all(&self.pending) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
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
        let sink = |fd| -> io::Result<Option<Sink>> { Ok(file(fd)?.map(|file| Sink { file, pending: Vec::new() })) };
        Ok(Self { container, stdin: file(stdin)?, sinks: [sink(stdout)?, sink(stderr)?] })
    }

    /// Queues output for this client.
    pub(crate) fn push(&mut self, stream: Stream, bytes: &[u8]) {
        if let Some(sink) = &mut self.sinks[stream as usize] {
            sink.pending.extend_from_slice(bytes);
        }
        self.flush();
    }

    /// Writes pending output and drops sinks whose client is gone.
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

    /// Hands over all pending output, and closes the streams.
    pub(crate) fn finish(self) -> io::Result<()> {
        self.sinks.into_iter().flatten().try_for_each(Sink::finish)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_read_nothing_gets_all_output_after_the_end() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut attachment = Attachment::new("c".to_owned(), [None, Some(writer.into()), None]).unwrap();

        let mut sent = Vec::new();
        for byte in (0..=u8::MAX).cycle() {
            // These writes leave the pipe's pages partly empty.
            let chunk = [byte; 2500];
            attachment.push(Stream::Stdout, &chunk);
            sent.extend(chunk);

            if attachment.is_full() {
                break;
            }
        }
        attachment.finish().unwrap();

        let mut received = Vec::new();
        reader.read_to_end(&mut received).unwrap();
        assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    }
}

//! Async I/O on pipes and terminals.

use bytes::Bytes;
use raftsman_sys as sys;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};

const CHUNK_SIZE: usize = 32 << 10;
/// How long to wait for output of background children after a process has exited.
const EXIT_GRACE: Duration = Duration::from_secs(1);
/// The most that a pipe holds at an exit. A supervisor enlarges it beyond `fs.pipe-max-size` for a slow attached client.
const MAX_PIPE_SIZE: usize = 2 << 20;
/// Delay after each discarded chunk, so that an abandoned `yes` does not use a whole CPU in the agent.
const DISCARD_DELAY: Duration = Duration::from_millis(5);

/// A pipe end or a pseudoterminal master.
pub(crate) struct FdStream(AsyncFd<File>);

impl FdStream {
    /// Takes ownership of a descriptor. Must be called within a Tokio runtime.
    pub(crate) fn new(fd: OwnedFd) -> io::Result<Self> {
        use nix::fcntl::{FcntlArg, OFlag, fcntl};
        let flags = OFlag::from_bits_truncate(fcntl(&fd, FcntlArg::F_GETFL)?);
        fcntl(&fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
        Ok(Self(sys::register(File::from(fd), Interest::READABLE | Interest::WRITABLE)?))
    }

    /// Reads the next chunk; `None` at EOF.
    pub(crate) async fn read(&self) -> Option<Bytes> {
        let mut buffer = vec![0u8; CHUNK_SIZE];
        loop {
            let mut ready = self.0.readable().await.ok()?;
            match ready.try_io(|file| file.get_ref().read(&mut buffer)) {
                Ok(Ok(0)) => return None,
                Ok(Ok(read)) => {
                    buffer.truncate(read);
                    return Some(buffer.into());
                }
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                // A terminal returns EIO once its other side is closed.
                Ok(Err(_)) => return None,
                Err(_would_block) => {}
            }
        }
    }

    /// Reads a chunk if one is available without waiting.
    fn read_buffered(&self) -> Option<Bytes> {
        let mut buffer = vec![0u8; CHUNK_SIZE];
        let read = self.file().read(&mut buffer).ok().filter(|read| *read > 0)?;
        buffer.truncate(read);
        Some(buffer.into())
    }

    /// Writes all of `bytes`.
    pub(crate) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut ready = self.0.writable().await?;
            match ready.try_io(|file| file.get_ref().write(bytes)) {
                Ok(Ok(written)) => bytes = &bytes[written..],
                Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(Err(error)) => return Err(error),
                Err(_would_block) => {}
            }
        }
        Ok(())
    }

    pub(crate) fn file(&self) -> &File {
        self.0.get_ref()
    }
}

/// Returns (read end, write end).
pub(crate) fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?)
}

/// Copies a process's output to a channel, or discards it if there is no receiver, so that the process does not block.
/// The sender of `running` is dropped when the process exits. Output written before that is delivered however slow the
/// receiver is.
pub(crate) async fn copy_out(stream: &FdStream, sender: Option<mpsc::Sender<Bytes>>, mut running: watch::Receiver<()>) {
    let mut grace = std::pin::pin!(async {
        let _ = running.changed().await;
        tokio::time::sleep(EXIT_GRACE).await;
    });

    loop {
        let bytes = tokio::select! {
            biased;
            () = &mut grace => break,
            bytes = stream.read() => bytes,
        };
        let Some(bytes) = bytes else { return };
        deliver(sender.as_ref(), bytes).await;
    }

    let mut left = MAX_PIPE_SIZE;
    while left > 0
        && let Some(bytes) = stream.read_buffered()
    {
        left = left.saturating_sub(bytes.len());
        deliver(sender.as_ref(), bytes).await;
    }
}

async fn deliver(sender: Option<&mpsc::Sender<Bytes>>, bytes: Bytes) {
    if let Some(sender) = sender
        && sender.send(bytes).await.is_ok()
    {
        return;
    }
    tokio::time::sleep(DISCARD_DELAY).await;
}

/// Copies from a channel until it closes or a write fails.
pub(crate) async fn copy_in(mut receiver: mpsc::Receiver<Bytes>, stream: &FdStream) {
    while let Some(bytes) = receiver.recv().await {
        if stream.write(&bytes).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_all_output_of_a_process_that_has_exited() {
        let (read, write) = pipe().unwrap();
        // A background child keeps the pipe open.
        let mut child = File::from(write);
        child.write_all(&[b'x'; CHUNK_SIZE + 100]).unwrap();

        let stream = FdStream::new(read).unwrap();
        let (sender, mut receiver) = mpsc::channel(1);
        sender.send(Bytes::new()).await.unwrap();
        let exited = watch::channel(()).1;

        let client = async {
            let mut received = 0;
            loop {
                tokio::time::sleep(EXIT_GRACE * 10).await;
                let Some(bytes) = receiver.recv().await else { return received };
                received += bytes.len();
            }
        };

        assert_eq!(tokio::join!(copy_out(&stream, Some(sender), exited), client).1, CHUNK_SIZE + 100);
    }
}

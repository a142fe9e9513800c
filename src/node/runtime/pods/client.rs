//! Client for the supervisor's Unix socket protocol.

use crate::interface::RuntimeError;
use crate::supervisor::protocol::{Reply, Request, SOCKET};
use crate::supervisor::wire::{FrameReader, encode_frame};
use raftsman_sys as sys;
use serde::Serialize;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::path::Path;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;

/// A supervisor that takes longer than this to reply is considered broken.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// One connection to a supervisor.
pub(crate) struct Client {
    stream: UnixStream,
    inbox: FrameReader,
}

impl Client {
    /// Connects to the supervisor of the pod in `directory`.
    pub(crate) fn connect(directory: &Path) -> io::Result<Self> {
        let stream = sys::connect_path(&directory.join(SOCKET))?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream: UnixStream::from_std(stream)?, inbox: FrameReader::default() })
    }

    /// Sends a request with descriptors.
    pub(crate) async fn send(&mut self, request: &impl Serialize, fds: &[RawFd]) -> io::Result<()> {
        let bytes = encode_frame(request)?;
        let mut sent = 0;
        while sent < bytes.len() {
            let fds = if sent == 0 { fds } else { &[] };
            let rest = &bytes[sent..];

            self.stream.writable().await?;
            match self.stream.try_io(Interest::WRITABLE, || sys::send_with_fds(&self.stream, rest, fds)) {
                Ok(more) => sent += more,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }

    /// The next reply; `None` when the supervisor is gone.
    pub(crate) async fn receive(&mut self) -> io::Result<Option<Reply>> {
        loop {
            if let Some(reply) = self.inbox.next()? {
                return Ok(Some(reply));
            }

            self.stream.readable().await?;
            let stream = &self.stream;
            let inbox = &mut self.inbox;
            match stream.try_io(Interest::READABLE, || inbox.fill(stream)) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes a file descriptor received with the last reply.
    pub(crate) fn take_fd(&mut self) -> Option<OwnedFd> {
        self.inbox.take_fd()
    }

    /// Sends a request and waits for its reply.
    pub(crate) async fn call(&mut self, request: &impl Serialize, fds: &[RawFd]) -> Result<Reply, RequestError> {
        let exchange = async {
            self.send(request, fds).await?;
            self.receive().await?.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionReset))
        };
        let reply = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        match reply.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut))) {
            Ok(Reply::Failed { message, code }) => Err(RequestError::Failed { message, code }),
            Ok(Reply::Frozen) => Err(RequestError::Frozen),
            Ok(reply) => Ok(reply),
            Err(error) => Err(RequestError::Unreachable(error)),
        }
    }
}

/// A failed supervisor request.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// The supervisor replied with an error.
    Failed {
        message: String,
        /// The exit code to report.
        code: i32,
    },
    /// The pod is fenced and may not run now.
    Frozen,
    /// The connection failed or timed out.
    Unreachable(io::Error),
}

impl RequestError {
    /// Converts to a [`RuntimeError`] prefixed with `context`.
    pub(crate) fn into_runtime_error(self, context: &str) -> RuntimeError {
        match self {
            Self::Failed { message, .. } => RuntimeError::Invalid(format!("{context}: {message}")),
            Self::Frozen => RuntimeError::Transient(format!("{context}: the pod is frozen until a leader admits it")),
            Self::Unreachable(cause) => {
                RuntimeError::Io { context: format!("{context}: the pod's supervisor is not responding"), cause }
            }
        }
    }
}

/// Sends one request on a new connection.
pub(crate) async fn call(directory: &Path, request: &Request) -> Result<Reply, RequestError> {
    let mut client = Client::connect(directory).map_err(RequestError::Unreachable)?;
    client.call(request, &[]).await
}

//! A TCP connection that is reset, not closed, if it ends without a shutdown.

use socket2::SockRef;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Arms a [`Resettable`] that is out of reach below TLS or HTTP.
#[derive(Debug, Clone, Default)]
pub struct ResetHandle(Arc<AtomicBool>);

impl ResetHandle {
    pub fn arm(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_armed(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Closing a socket sends FIN, which its peer takes for the end of a complete stream. Once this one is armed, only a
/// shutdown does that. The kernel resets it in every other case, even if the process is killed.
#[derive(Debug)]
pub struct Resettable {
    stream: TcpStream,
    handle: ResetHandle,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unarmed,
    Armed,
    ShutDown,
}

impl Resettable {
    /// Behaves like `stream` until `handle` is armed.
    pub fn new(stream: TcpStream, handle: ResetHandle) -> Self {
        Self { stream, handle, state: State::Unarmed }
    }

    pub fn armed(stream: TcpStream) -> Self {
        let handle = ResetHandle::default();
        handle.arm();

        Self::new(stream, handle)
    }

    pub fn get_ref(&self) -> &TcpStream {
        &self.stream
    }

    fn follow_handle(&mut self) {
        if self.state == State::Unarmed && self.handle.is_armed() {
            self.state = State::Armed;
            // This only fails on a closed socket.
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

impl Drop for Resettable {
    fn drop(&mut self) {
        self.follow_handle();
    }
}

impl AsyncRead for Resettable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.follow_handle();
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Resettable {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A reset would discard what the kernel has yet to send.
        if std::mem::replace(&mut self.state, State::ShutDown) == State::Armed {
            SockRef::from(&self.stream).set_linger(None)?;
        }

        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

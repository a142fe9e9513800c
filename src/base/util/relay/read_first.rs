//! Keeps a failed write from hiding the response that explains it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Bounds the discarding for a reader that never comes to the end, such as one that has its whole response.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a server that may respond and close during an upload, as with 413.
///
/// hyper gives up a connection at its first write error, even if the whole response has arrived. So once the server has
/// closed, writes are discarded until its data has been read, and only then fail. Blocking them instead would never end
/// if nothing reads any more.
#[derive(Debug)]
pub struct ReadFirst<T> {
    inner: T,
    failure: Option<WriteFailure>,
    has_read_all: bool,
}

#[derive(Debug, Clone, Copy)]
struct WriteFailure {
    kind: io::ErrorKind,
    at: Instant,
}

impl<T: Unpin> ReadFirst<T> {
    pub fn new(inner: T) -> Self {
        Self { inner, failure: None, has_read_all: false }
    }

    /// `discarded` is the result of a write that is not made.
    fn poll_or_discard<R>(
        &mut self,
        discarded: R,
        write: impl FnOnce(Pin<&mut T>) -> Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        let failure = match self.failure {
            Some(failure) => failure,
            None => match ready!(write(Pin::new(&mut self.inner))) {
                Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
                    *self.failure.insert(WriteFailure { kind: error.kind(), at: Instant::now() })
                }
                result => return Poll::Ready(result),
            },
        };

        let is_due = self.has_read_all || failure.at.elapsed() > DISCARD_TIMEOUT;
        Poll::Ready(if is_due { Err(failure.kind.into()) } else { Ok(discarded) })
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ReadFirst<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        if result.is_ok() && (room == 0 || buffer.remaining() < room) {
            return Poll::Ready(result);
        }
        self.has_read_all = true;

        // Linux reports a reset only once. If a write has got it, the read sees a normal end.
        match self.failure {
            Some(WriteFailure { kind: kind @ io::ErrorKind::ConnectionReset, .. }) => Poll::Ready(Err(kind.into())),
            _ => Poll::Ready(result),
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ReadFirst<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_or_discard(bytes.len(), |inner| inner.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        self.poll_or_discard(length, |inner| inner.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A reader that has come to the end may still hold data, and flushes before it hands that out.
        if self.failure.is_some() {
            return Poll::Ready(Ok(()));
        }

        self.poll_or_discard((), |inner| inner.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_or_discard((), |inner| inner.poll_shutdown(context))
    }
}

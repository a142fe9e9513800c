//! Puts the client's target back into the request line that hyper writes to a backend.

use crate::serve::raw_target::original;
use bytes::{Buf as _, Bytes};
use http::Request;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The start of a request line, up to the end of the target.
#[derive(Debug)]
struct Replacement {
    encoded: Vec<u8>,
    /// The part that is not yet written.
    original: Bytes,
}

/// Tells a [`RestoringStream`] about the next request.
#[derive(Debug, Clone, Default)]
pub struct TargetRestorer(Arc<Mutex<Option<Replacement>>>);

impl TargetRestorer {
    /// Call this while the connection is idle.
    pub fn expect<T>(&self, request: &Request<T>) {
        *self.0.lock() = original(request).map(|target| Replacement {
            encoded: format!("{} {}", request.method(), request.uri()).into_bytes(),
            original: [request.method().as_str().as_bytes(), b" ", target].concat().into(),
        });
    }
}

#[derive(Debug)]
pub struct RestoringStream<T> {
    inner: T,
    restorer: TargetRestorer,
}

impl<T> RestoringStream<T> {
    pub fn new(inner: T) -> (Self, TargetRestorer) {
        let restorer = TargetRestorer::default();

        (Self { inner, restorer: restorer.clone() }, restorer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RestoringStream<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { inner, restorer } = self.get_mut();
        let mut pending = restorer.0.lock();

        // Only the first write can be the request line. A later one may be a body that resembles it.
        pending.take_if(|line| !slices.first().is_some_and(|first| first.starts_with(&line.encoded)));
        let Some(line) = pending.as_mut() else { return Pin::new(inner).poll_write_vectored(context, slices) };

        while !line.original.is_empty() {
            match ready!(Pin::new(&mut *inner).poll_write(context, &line.original))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => line.original.advance(written),
            }
        }

        let replaced_bytes = line.encoded.len();
        *pending = None;
        Poll::Ready(Ok(replaced_bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RestoringStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::raw_target::{HEADER, extract};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    #[tokio::test]
    async fn restores_the_request_line_but_no_body_however_slowly_the_backend_reads() {
        const LINE: &str = "PUT /?a%3E1 HTTP/1.1\r\n";
        let mut request = Request::put("/?a%3E1").header(HEADER, "/?a>1").body(()).unwrap();
        extract(&mut request);

        for buffer_bytes in [1, 3, 100] {
            let (near, mut far) = duplex(buffer_bytes);
            let (mut stream, restorer) = RestoringStream::new(near);
            restorer.expect(&request);

            let writing = async move {
                stream.write_all(LINE.as_bytes()).await.unwrap();
                stream.write_all(LINE.as_bytes()).await.unwrap();
            };
            let mut written = String::new();
            tokio::join!(writing, far.read_to_string(&mut written)).1.unwrap();

            assert_eq!(written, format!("PUT /?a>1 HTTP/1.1\r\n{LINE}"));
        }
    }
}

//! Response bodies.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Frame, Incoming, SizeHint};
use raftsman_util::panic_guard::{self, Panicked};
use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

type ChunkStream = Pin<Box<dyn Stream<Item = Result<Bytes, BodyAborted>> + Send>>;
type OnPanic = Box<dyn FnOnce(&Panicked) + Send>;

/// A response body: buffered, or streamed in chunks as they are produced.
pub(crate) enum Body {
    Buffered(Full<Bytes>),
    /// With a callback for a panic while producing chunks.
    Streamed(ChunkStream, Option<OnPanic>),
}

/// The rest of a response could not be produced. The client sees an aborted stream rather than a normal end.
#[derive(Debug, thiserror::Error)]
#[error("the response could not be completed")]
pub(crate) struct BodyAborted;

pub(crate) fn buffered(bytes: impl Into<Bytes>) -> Body {
    Body::Buffered(Full::new(bytes.into()))
}

pub(crate) fn streamed(stream: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    Body::Streamed(Box::pin(stream.map(Ok)), None)
}

/// The body of a proxied response. If it aborts, it aborts for the client too. The exception is an unexpected end of a body
/// that is not chunked: either its `Content-Length` tells the client, or it ends with the connection, which many servers
/// close without TLS `close_notify`.
pub(crate) fn relayed(body: Incoming, is_chunked: bool) -> Body {
    let chunks = body.into_data_stream();
    let data = chunks.take_while(move |chunk| std::future::ready(is_chunked || !chunk.as_ref().is_err_and(is_eof)));

    Body::Streamed(Box::pin(data.map(|chunk| chunk.map_err(|_| BodyAborted))), None)
}

fn is_eof(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());

    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

impl Body {
    /// Calls `callback` if producing a chunk of a streamed body panics.
    pub(super) fn on_panic(&mut self, callback: impl FnOnce(&Panicked) + Send + 'static) {
        if let Self::Streamed(_, on_panic) = self {
            *on_panic = Some(Box::new(callback));
        }
    }

    /// Calls `callback` for each chunk that is read. Drops it after the last chunk or when the client disconnects.
    pub(super) fn on_chunk(&mut self, callback: impl Fn() + Send + 'static) {
        if let Self::Streamed(chunks, _) = self {
            let rest = std::mem::replace(chunks, Box::pin(futures::stream::empty()));
            *chunks = Box::pin(rest.inspect(move |_| callback()));
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BodyAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyAborted>>> {
        let (chunks, on_panic) = match &mut *self {
            Self::Buffered(full) => return Pin::new(full).poll_frame(context).map_err(|never| match never {}),
            Self::Streamed(chunks, on_panic) => (chunks, on_panic),
        };

        match panic_guard::try_catch(|| chunks.as_mut().poll_next(context)) {
            Ok(polled) => polled.map(|chunk| chunk.map(|chunk| chunk.map(Frame::data))),
            Err(panic) => {
                if let Some(callback) = on_panic.take() {
                    callback(&panic);
                }
                *chunks = Box::pin(futures::stream::empty());
                Poll::Ready(Some(Err(BodyAborted)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Buffered(full) if full.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(full) => full.size_hint(),
            Self::Streamed(..) => SizeHint::default(),
        }
    }
}

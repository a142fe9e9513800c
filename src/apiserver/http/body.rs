//! Bodies of answers.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Frame, Incoming, SizeHint};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

type Pieces = Pin<Box<dyn Stream<Item = Result<Bytes, BrokenOff>> + Send>>;
type OnPanic = Box<dyn FnOnce(&(dyn Any + Send)) + Send>;

/// The body of an answer: whole, or in pieces, each sent as it comes.
pub(crate) enum Body {
    /// Whole.
    Whole(Full<Bytes>),
    /// In pieces; with whom to tell if making them panics.
    Pieces(Pieces, Option<OnPanic>),
}

/// The rest of an answer could not be made: its client sees it break off, not end.
#[derive(Debug, thiserror::Error)]
#[error("the response could not be completed")]
pub(crate) struct BrokenOff;

/// A whole body.
pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    Body::Whole(Full::new(bytes.into()))
}

/// A body in pieces.
pub(crate) fn pieces(stream: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    Body::Pieces(Box::pin(stream.map(Ok)), None)
}

/// The body of another server's response. A chunked one that breaks off does so for the client too. Any other just ends: its
/// `Content-Length` tells the client, or its end is that of the connection, which many servers close without TLS `close_notify`.
pub(crate) fn relayed(body: Incoming, is_chunked: bool) -> Body {
    let data = body.into_data_stream().take_while(move |piece| std::future::ready(is_chunked || piece.is_ok()));
    Body::Pieces(Box::pin(data.map(|piece| piece.map_err(|_| BrokenOff))), None)
}

impl Body {
    /// Has `told` called if pieces are still to be made and that panics.
    pub(super) fn on_panic(&mut self, told: impl FnOnce(&(dyn Any + Send)) + Send + 'static) {
        if let Self::Pieces(_, on_panic) = self {
            *on_panic = Some(Box::new(told));
        }
    }

    /// Has `told` called for each piece that is taken, and dropped after the last or when the client has gone.
    pub(super) fn on_piece(&mut self, told: impl Fn() + Send + 'static) {
        if let Self::Pieces(pieces, _) = self {
            let rest = std::mem::replace(pieces, Box::pin(futures::stream::empty()));
            *pieces = Box::pin(rest.inspect(move |_| told()));
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BrokenOff;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenOff>>> {
        let (pieces, on_panic) = match &mut *self {
            Self::Whole(full) => return Pin::new(full).poll_frame(context).map_err(|never| match never {}),
            Self::Pieces(pieces, on_panic) => (pieces, on_panic),
        };
        match catch_unwind(AssertUnwindSafe(|| pieces.as_mut().poll_next(context))) {
            Ok(polled) => polled.map(|piece| piece.map(|piece| piece.map(Frame::data))),
            Err(panic) => {
                if let Some(told) = on_panic.take() {
                    told(&*panic);
                }
                *pieces = Box::pin(futures::stream::empty());
                Poll::Ready(Some(Err(BrokenOff)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(full) if full.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(full) => full.size_hint(),
            Self::Pieces(..) => SizeHint::default(),
        }
    }
}

//! Request and response bodies in transit.

use crate::serve::request_guard::RequestGuard;
use crate::serve::upstream::PooledConnection;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};

/// The body sent to a backend.
#[derive(Debug)]
pub enum RequestBody {
    /// `None` if the body is empty or already sent.
    Buffered(Option<Bytes>),
    /// Streamed from the client.
    Stream(Incoming),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match self.get_mut() {
            Self::Buffered(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Stream(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_none(),
            Self::Stream(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(body) => body.size_hint(),
        }
    }
}

/// The body sent to a client.
#[derive(Debug)]
pub enum ResponseBody {
    Buffered(Option<Bytes>),
    /// Streamed from a backend.
    Stream(Box<StreamingResponse>),
}

#[derive(Debug)]
pub struct StreamingResponse {
    pub body: Incoming,
    /// Returned to the pool when the body is complete.
    pub connection: Option<PooledConnection>,
    /// Records metrics and the access log when the body is dropped.
    pub guard: Option<RequestGuard>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match self.get_mut() {
            Self::Buffered(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Stream(streamed) => {
                let polled = Pin::new(&mut streamed.body).poll_frame(context);
                if let (Poll::Ready(Some(Ok(frame))), Some(guard)) = (&polled, &mut streamed.guard) {
                    guard.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                }
                if matches!(polled, Poll::Ready(None)) || streamed.body.is_end_stream() {
                    streamed.connection.take().into_iter().for_each(PooledConnection::release);
                }
                polled
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_none(),
            Self::Stream(streamed) => streamed.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(streamed) => streamed.body.size_hint(),
        }
    }
}

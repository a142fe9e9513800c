//! A connection to a backend, of either HTTP version.

use crate::serve::body::{RequestBody, forwarded_error};
use crate::serve::{http1, http2};
use bytes::Bytes;
use http::{Request, Response, response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::TrySendError;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The protocol with which a request is sent to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    Http1,
    Http2,
}

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The request can be sent again.
    #[error("the connection was already closed")]
    Unsent,
    /// The request may or may not have been processed.
    #[error(transparent)]
    Lost(hyper::Error),
    /// The request was processed. Over HTTP/1, hyper reports this as [`Self::Lost`].
    #[error("the response has too many header fields")]
    TooManyFields,
    /// This says nothing about the backend.
    #[error("failed to read the client's body")]
    InvalidBody,
}

#[derive(Debug)]
pub enum Channel {
    Http1(http1::Connection),
    Http2(http2::Stream),
}

/// Sends one request, and is then the body of its response.
#[derive(Debug)]
pub struct Sender {
    body: Option<Incoming>,
    pub channel: Channel,
}

impl Sender {
    pub fn new(channel: Channel) -> Self {
        Self { body: None, channel }
    }

    /// Returns the head of the response. The request can be sent again after [`SendError::Unsent`], and in any case if
    /// its body is buffered. The backend may stop reading for `pause_timeout`.
    pub async fn send(
        &mut self,
        request: &mut Request<RequestBody>,
        pause_timeout: Duration,
    ) -> Result<response::Parts, SendError> {
        let response = match &mut self.channel {
            Channel::Http1(connection) => connection.send(request, pause_timeout).await?,
            Channel::Http2(stream) => Box::pin(stream.send(request, pause_timeout)).await?,
        };

        let (parts, body) = response.into_parts();
        self.body = Some(body);
        Ok(parts)
    }
}

/// hyper consumes a request. One whose body is buffered stays with the caller, for a retry.
pub fn copy_or_take(request: &mut Request<RequestBody>) -> Request<RequestBody> {
    match request.body() {
        RequestBody::Buffered(body) => copy_with_body(request, body.clone()),
        RequestBody::Stream(..) => std::mem::replace(request, Request::new(RequestBody::Buffered(None))),
    }
}

/// Classifies hyper's error, and puts a request that was not sent back into `request`.
pub fn unpack(
    sent: Result<Response<Incoming>, TrySendError<Request<RequestBody>>>,
    request: &mut Request<RequestBody>,
) -> Result<Response<Incoming>, SendError> {
    sent.map_err(|mut error| {
        if let Some(unsent) = error.take_message() {
            *request = unsent;
            return SendError::Unsent;
        }

        let error = error.into_error();
        // hyper also blames the caller for a connection that ends without a cause.
        let is_body_error =
            error.is_user() && std::error::Error::source(&error).is_some_and(|cause| cause.is::<io::Error>());
        if is_body_error { SendError::InvalidBody } else { SendError::Lost(error) }
    })
}

/// The extensions hold the client's spelling of the target and the header names.
pub fn copy_with_body(request: &Request<RequestBody>, body: Option<Bytes>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::Buffered(body));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

impl Body for Sender {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.get_mut().body else { return Poll::Ready(None) };

        Pin::new(body).poll_frame(context).map_err(forwarded_error)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

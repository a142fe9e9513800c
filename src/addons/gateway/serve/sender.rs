//! A connection to a backend, of either HTTP version.

use crate::serve::body::RequestBody;
use crate::serve::http1::{self, SendError};
use bytes::Bytes;
use http::{Request, response};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::http2;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The protocol with which a request is sent to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    Http1,
    Http2,
}

/// Sends one request, and is then the body of its response.
#[derive(Debug)]
pub enum Sender {
    Http1(Box<http1::Connection>),
    Http2(Box<Http2Stream>),
}

#[derive(Debug)]
pub struct Http2Stream {
    connection: http2::SendRequest<RequestBody>,
    body: Option<Incoming>,
}

impl Sender {
    pub fn http2(connection: http2::SendRequest<RequestBody>) -> Self {
        Self::Http2(Box::new(Http2Stream { connection, body: None }))
    }

    /// Returns the head of the response. The request can be sent again after [`SendError::Unsent`], and in any case if
    /// its body is buffered.
    pub async fn send(&mut self, request: &mut Request<RequestBody>) -> Result<response::Parts, SendError> {
        match self {
            Self::Http1(connection) => connection.send(request).await,
            Self::Http2(stream) => Box::pin(stream.send(request)).await,
        }
    }
}

impl Http2Stream {
    async fn send(&mut self, request: &mut Request<RequestBody>) -> Result<response::Parts, SendError> {
        let owned = match request.body() {
            RequestBody::Buffered(body) => copy_with_body(request, body.clone()),
            RequestBody::Stream(..) => std::mem::replace(request, Request::new(RequestBody::Buffered(None))),
        };

        match self.connection.try_send_request(owned).await {
            Ok(response) => {
                let (parts, body) = response.into_parts();
                self.body = Some(body);
                Ok(parts)
            }
            Err(mut error) => match error.take_message() {
                Some(unsent) => {
                    *request = unsent;
                    Err(SendError::Unsent)
                }
                None => Err(SendError::Lost(io::Error::other(error.into_error()))),
            },
        }
    }
}

/// Copies everything but the extensions and the body.
pub fn copy_with_body(request: &Request<RequestBody>, body: Option<Bytes>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::Buffered(body));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}

impl Body for Sender {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Http1(connection) => Pin::new(&mut **connection).poll_frame(context),
            Self::Http2(stream) => match &mut stream.body {
                Some(body) => Pin::new(body).poll_frame(context).map_err(io::Error::other),
                None => Poll::Ready(None),
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(connection) => connection.is_end_stream(),
            Self::Http2(stream) => stream.body.as_ref().is_none_or(Incoming::is_end_stream),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(connection) => connection.size_hint(),
            Self::Http2(stream) => stream.body.as_ref().map(Incoming::size_hint).unwrap_or_default(),
        }
    }
}

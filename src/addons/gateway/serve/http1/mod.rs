//! The HTTP/1.1 client for backends.
//!
//! A [`Connection`] has no task of its own: the request that holds it writes and reads the socket directly. hyper's
//! client passes every request, response and body frame through a channel to another task, and consumes the request,
//! which a retry needs again. The tests compare this client with hyper's.

mod chunked;
mod fields;
mod request;
mod response;
#[cfg(test)]
mod tests;

use crate::serve::body::RequestBody;
use crate::serve::stream::Duplex;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::response::Parts;
use http::{Method, Request, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use request::RequestWriter;
use response::{BodyDecoder, Head, HeadParser};
use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncRead as _, AsyncReadExt as _, ReadBuf};
use tokio::task::coop::unconstrained;
use tokio_util::io::poll_read_buf;
use tokio_util::task::AbortOnDropHandle;

/// Reads start at this size, and grow while they fill the buffer.
const MIN_READ_BYTES: usize = 8 << 10;

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The request is unchanged.
    #[error("the connection was already closed")]
    Unsent,
    /// The request may or may not have been processed.
    #[error(transparent)]
    Lost(#[from] io::Error),
    /// This says nothing about the backend.
    #[error("failed to read the client's body")]
    InvalidBody,
}

/// A connection that carries one request at a time. After [`Self::send`], it is the body of the response.
///
/// Dropping it closes the socket. Only [`Self::recycle`] makes it fit for another request, and only if both messages
/// ended exactly where their framing said.
pub struct Connection {
    stream: Box<dyn Duplex>,
    writer: RequestWriter,
    /// Sends the rest of a request whose response began early.
    upload: Option<AbortOnDropHandle<Result<(), SendError>>>,
    /// Read, but not yet decoded.
    received: BytesMut,
    read_bytes: usize,
    /// Limits a read, and the headers of a response.
    max_buffer_bytes: usize,
    decoder: BodyDecoder,
    /// Whether the headers of both messages allow another request.
    keep_alive: bool,
}

impl Connection {
    pub fn new(stream: Box<dyn Duplex>, max_buffer_bytes: usize) -> Self {
        Self {
            stream,
            writer: RequestWriter::default(),
            upload: None,
            received: BytesMut::new(),
            read_bytes: MIN_READ_BYTES,
            max_buffer_bytes,
            decoder: BodyDecoder::Length(0),
            keep_alive: true,
        }
    }

    /// Whether a connection without a request is still open and silent. If so, a change wakes `context`.
    pub fn is_usable(&mut self, context: &mut Context<'_>) -> bool {
        let mut byte = [MaybeUninit::uninit()];

        Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::uninit(&mut byte)).is_pending()
    }

    /// Sends a request and returns the head of the final response. Takes the body out of the request only if it is
    /// streamed.
    pub async fn send(&mut self, request: &mut Request<RequestBody>) -> Result<Parts, SendError> {
        self.keep_alive = false;

        // In a task that has used up Tokio's cooperative budget, every socket looks silent.
        if !unconstrained(poll_fn(|context| Poll::Ready(self.is_usable(context)))).await {
            return Err(SendError::Unsent);
        }

        self.writer.start(request);

        let mut parser = HeadParser::new(request.method() == Method::HEAD, self.max_buffer_bytes);
        let head = poll_fn(|context| self.poll_exchange(context, &mut parser)).await?;

        self.decoder = head.decoder;
        self.keep_alive = head.keep_alive && self.writer.allows_keep_alive();
        if !self.writer.is_finished() && head.parts.status != StatusCode::SWITCHING_PROTOCOLS {
            self.spawn_upload();
        }
        Ok(head.parts)
    }

    /// Reads first, because a backend may respond and close without reading the whole request.
    fn poll_exchange(&mut self, context: &mut Context<'_>, parser: &mut HeadParser) -> Poll<Result<Head, SendError>> {
        while let Poll::Ready(read) = self.poll_receive(context)? {
            if read == 0 {
                return Poll::Ready(Err(SendError::Lost(io::ErrorKind::UnexpectedEof.into())));
            }
            if let Some(head) = parser.parse(&mut self.received)? {
                return Poll::Ready(Ok(head));
            }
        }

        ready!(self.writer.poll_write(&mut self.stream, context))?;
        Poll::Pending
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.received.reserve(self.read_bytes);

        let mut space = (&mut self.received).limit(self.read_bytes);
        let read = ready!(poll_read_buf(Pin::new(&mut self.stream), context, &mut space))?;

        if read == self.read_bytes {
            self.read_bytes = (self.read_bytes * 2).min(self.max_buffer_bytes);
        } else if read < self.read_bytes / 4 {
            self.read_bytes = (self.read_bytes / 2).max(MIN_READ_BYTES);
        }
        Poll::Ready(Ok(read))
    }

    /// Continues the request in a task, because a client may not read the response until it has sent everything.
    fn spawn_upload(&mut self) {
        let stream = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        let (read_half, mut write_half) = tokio::io::split(stream);
        self.stream = Box::new(tokio::io::join(read_half, tokio::io::sink()));

        let mut writer = std::mem::take(&mut self.writer);
        let upload = tokio::spawn(poll_fn(move |context| writer.poll_write(&mut write_half, context)));
        self.upload = Some(AbortOnDropHandle::new(upload));
    }

    /// The backend would wait forever for the rest of a request whose upload failed.
    fn poll_upload_failure(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let Some(upload) = &mut self.upload else { return Poll::Pending };
        let result = ready!(Pin::new(upload).poll(context));

        self.upload = None;
        self.keep_alive = false;
        match result {
            Ok(Ok(())) => Poll::Pending,
            _ => Poll::Ready(io::Error::other("failed to send the request body")),
        }
    }

    /// Returns the connection if it can carry another request.
    pub fn recycle(mut self: Box<Self>) -> Option<Box<Self>> {
        if !self.keep_alive || !self.decoder.is_finished() || !self.received.is_empty() {
            return None;
        }
        if let Some(upload) = self.upload.take() {
            tokio::spawn(finish_upload(upload, self.stream));
            return None;
        }

        // An idle connection keeps only small buffers.
        self.writer.shrink();
        if self.read_bytes > MIN_READ_BYTES || self.received.capacity() > MIN_READ_BYTES {
            self.received = BytesMut::new();
            self.read_bytes = MIN_READ_BYTES;
        }
        Some(self)
    }

    /// After status 101: the stream, and the bytes of the new protocol that were already read from it.
    pub async fn into_upgraded(mut self: Box<Self>) -> Result<(Box<dyn Duplex>, Bytes), SendError> {
        poll_fn(|context| self.writer.poll_write(&mut self.stream, context)).await?;

        Ok((self.stream, self.received.freeze()))
    }
}

impl Body for Connection {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let connection = self.get_mut();

        loop {
            let frame = connection.decoder.decode(&mut connection.received)?;
            if frame.is_some() || connection.decoder.is_finished() {
                return Poll::Ready(frame.map(Ok));
            }

            match connection.poll_receive(context)? {
                Poll::Ready(0) => connection.decoder.end_of_stream()?,
                Poll::Ready(_) => {}
                Poll::Pending => return connection.poll_upload_failure(context).map(|error| Some(Err(error))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_finished()
    }

    fn size_hint(&self) -> SizeHint {
        match self.decoder {
            BodyDecoder::Length(remaining) => SizeHint::with_exact(remaining),
            _ => SizeHint::default(),
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connection").field("decoder", &self.decoder).finish_non_exhaustive()
    }
}

/// A backend that has responded without asking to close may still be reading. Stops when it closes or writes.
async fn finish_upload(upload: AbortOnDropHandle<Result<(), SendError>>, mut stream: Box<dyn Duplex>) {
    tokio::select! {
        _ = upload => {}
        _ = stream.read_u8() => {}
    }
}

fn invalid(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Removes up to `remaining` bytes from the front of `received`, and counts them.
fn take_data(received: &mut BytesMut, remaining: &mut u64) -> Option<Frame<Bytes>> {
    let length = usize::try_from(*remaining).unwrap_or(usize::MAX).min(received.len());
    *remaining -= length as u64;

    (length > 0).then(|| Frame::data(received.split_to(length).freeze()))
}

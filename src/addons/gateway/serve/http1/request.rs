//! Writes a request. The framing headers are derived from the encoding of the body, so the two cannot disagree.

use crate::serve::body::RequestBody;
use crate::serve::header_list;
use crate::serve::http1::fields::ContentLength;
use crate::serve::http1::{SendError, invalid};
use crate::serve::raw_target;
use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};
use hyper::body::{Body as _, Frame};
use std::collections::HashSet;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// The capacity that an idle connection keeps for its next request's head.
const RETAINED_BYTES: usize = 4 << 10;

/// Fields that must not be trailers, because a recipient needs them before the body (RFC 9110, 6.5.1).
const HEADER_ONLY_FIELDS: [&str; 12] = [
    "authorization",
    "cache-control",
    "content-encoding",
    "content-length",
    "content-range",
    "content-type",
    "host",
    "max-forwards",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
];

/// How the backend finds the end of a request.
enum Framing {
    /// Neither framing header is sent.
    NoBody,
    Length(u64),
    Chunked,
}

impl Framing {
    /// A route's filter may have set either header. A body of unknown size is chunked whatever they say.
    fn of(body: &RequestBody, declared_length: ContentLength, has_transfer_encoding: bool) -> Self {
        if body.is_end_stream() {
            return if declared_length == ContentLength::Absent { Self::NoBody } else { Self::Length(0) };
        }

        match (body.size_hint().exact(), declared_length) {
            (None, _) => Self::Chunked,
            _ if has_transfer_encoding => Self::Chunked,
            (Some(_), ContentLength::Valid(declared)) => Self::Length(declared),
            (Some(size), _) => Self::Length(size),
        }
    }
}

#[derive(Debug)]
enum Encoding {
    Length { remaining: u64 },
    Chunked { declared_trailers: HashSet<HeaderName> },
}

#[derive(Debug, Default)]
pub struct RequestWriter {
    output: Output,
    /// The part of the body that is not yet in `output`.
    body: Option<(RequestBody, Encoding)>,
    in_progress: bool,
    keep_alive: bool,
}

impl RequestWriter {
    /// Takes the body out of the request only if it is streamed.
    pub fn start(&mut self, request: &mut Request<RequestBody>) {
        let head = &mut self.output.prefix;
        write_request_line(head, request);

        let mut declared_length = ContentLength::Absent;
        let mut has_transfer_encoding = false;
        self.keep_alive = true;
        for (name, value) in request.headers() {
            match *name {
                header::CONTENT_LENGTH => declared_length.add(value),
                header::TRANSFER_ENCODING => has_transfer_encoding = true,
                _ => write_field(head, name, value),
            }
            if name == header::CONNECTION && header_list::has_item(value, "close") {
                self.keep_alive = false;
            }
        }

        let body = request.body_mut().take_or_copy();
        self.body = match Framing::of(&body, declared_length, has_transfer_encoding) {
            Framing::NoBody => None,
            Framing::Length(length) => {
                write_field(head, &header::CONTENT_LENGTH, &length.into());
                (length > 0).then_some((body, Encoding::Length { remaining: length }))
            }
            Framing::Chunked => {
                head.extend_from_slice(b"transfer-encoding: chunked\r\n");
                Some((body, Encoding::Chunked { declared_trailers: declared_trailers(request.headers()) }))
            }
        };

        head.extend_from_slice(b"\r\n");
        self.in_progress = true;
    }

    /// Completes when the whole request has been flushed.
    pub fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<Result<(), SendError>> {
        while self.in_progress {
            let encoded = self.poll_encode(context)?;
            ready!(self.output.poll_write(stream, context))?;

            if encoded.is_pending() || self.body.is_none() {
                ready!(Pin::new(&mut *stream).poll_flush(context))?;
                ready!(encoded);
                self.in_progress = false;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Moves the body's next frame to the output, unless the previous one is still there.
    fn poll_encode(&mut self, context: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        let Some((body, encoding)) = self.body.as_mut().filter(|_| !self.output.has_frame()) else {
            return Poll::Ready(Ok(()));
        };

        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        let frame = frame.transpose().map_err(|_| SendError::InvalidBody)?;

        let is_complete = match frame.map(Frame::into_data) {
            Some(Ok(data)) => encoding.encode_data(data, &mut self.output),
            Some(Err(frame)) => {
                encoding.encode_end(frame.trailers_ref(), &mut self.output)?;
                true
            }
            None => {
                encoding.encode_end(None, &mut self.output)?;
                true
            }
        };
        if is_complete {
            self.body = None;
        }
        Poll::Ready(Ok(()))
    }

    pub fn is_finished(&self) -> bool {
        !self.in_progress
    }

    pub fn allows_keep_alive(&self) -> bool {
        self.keep_alive
    }

    pub fn shrink(&mut self) {
        self.output.prefix.shrink_to(RETAINED_BYTES);
    }
}

impl Encoding {
    /// Returns whether the body is complete. Bytes beyond its length are dropped.
    fn encode_data(&mut self, mut data: Bytes, output: &mut Output) -> bool {
        match self {
            Self::Length { remaining } => {
                data.truncate(usize::try_from(*remaining).unwrap_or(usize::MAX));
                *remaining -= data.len() as u64;
                output.data = data;
                *remaining == 0
            }
            // An empty chunk would end the body.
            Self::Chunked { .. } if data.is_empty() => false,
            Self::Chunked { .. } => {
                output.prefix.extend_from_slice(format!("{:X}\r\n", data.len()).as_bytes());
                output.data = data;
                output.suffix = b"\r\n";
                false
            }
        }
    }

    fn encode_end(&self, trailers: Option<&HeaderMap>, output: &mut Output) -> io::Result<()> {
        let Self::Chunked { declared_trailers } = self else {
            return Err(invalid("the request body is shorter than its Content-Length"));
        };

        output.prefix.extend_from_slice(b"0\r\n");
        for (name, value) in trailers.into_iter().flatten() {
            if declared_trailers.contains(name) {
                write_field(&mut output.prefix, name, value);
            }
        }
        output.prefix.extend_from_slice(b"\r\n");
        Ok(())
    }
}

/// Bytes that wait for the socket: a frame of the body, which is not copied, and what surrounds it.
#[derive(Debug, Default)]
struct Output {
    prefix: Vec<u8>,
    data: Bytes,
    suffix: &'static [u8],
}

impl Output {
    fn has_frame(&self) -> bool {
        !self.data.is_empty() || !self.suffix.is_empty()
    }

    fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.prefix.is_empty() || self.has_frame() {
            let stream = Pin::new(&mut *stream);
            let written = if self.has_frame() {
                let slices = [self.prefix.as_slice(), &self.data, self.suffix].map(IoSlice::new);
                ready!(stream.poll_write_vectored(context, &slices))?
            } else {
                ready!(stream.poll_write(context, &self.prefix))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }

            let from_prefix = written.min(self.prefix.len());
            let from_data = (written - from_prefix).min(self.data.len());
            self.prefix.drain(..from_prefix);
            self.data.advance(from_data);
            self.suffix.advance(written - from_prefix - from_data);
        }

        // Even an empty slice keeps the client's buffer allocated.
        self.data = Bytes::new();
        Poll::Ready(Ok(()))
    }
}

fn write_request_line(head: &mut Vec<u8>, request: &Request<RequestBody>) {
    head.extend_from_slice(request.method().as_str().as_bytes());
    head.push(b' ');

    if let Some(target) = raw_target::original(request) {
        head.extend_from_slice(target);
    } else {
        head.extend_from_slice(request.uri().path().as_bytes());
        if let Some(query) = request.uri().query() {
            head.push(b'?');
            head.extend_from_slice(query.as_bytes());
        }
    }
    head.extend_from_slice(b" HTTP/1.1\r\n");
}

fn write_field(output: &mut Vec<u8>, name: &HeaderName, value: &HeaderValue) {
    output.extend_from_slice(name.as_str().as_bytes());
    output.extend_from_slice(b": ");
    output.extend_from_slice(value.as_bytes());
    output.extend_from_slice(b"\r\n");
}

fn declared_trailers(headers: &HeaderMap) -> HashSet<HeaderName> {
    let items = header_list::all_items(headers, header::TRAILER);
    let names = items.filter_map(|item| item.parse::<HeaderName>().ok());

    names.filter(|name| !HEADER_ONLY_FIELDS.contains(&name.as_str())).collect()
}

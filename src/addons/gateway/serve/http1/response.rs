//! Parses the head of a response, and finds the end of its body (RFC 9112, 6.3).

use crate::serve::header_list;
use crate::serve::http1::chunked::ChunkedDecoder;
use crate::serve::http1::fields::{self, ContentLength};
use crate::serve::http1::{invalid, take_data};
use bytes::{Buf as _, Bytes, BytesMut};
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Version, header};
use hyper::body::Frame;
use hyper::ext::ReasonPhrase;
use std::io;
use std::mem::MaybeUninit;

/// Limits the headers of a response, and its trailers.
pub const MAX_FIELDS: usize = 100;

/// hyper reserves greater lengths as markers.
const MAX_CONTENT_LENGTH: u64 = u64::MAX - 2;

/// hyper parses the client's next request into the response's map, which should hold the forwarding headers too.
const SPARE_FIELDS: usize = 4;

#[derive(Debug)]
pub struct Head {
    pub parts: Parts,
    pub decoder: BodyDecoder,
    pub keep_alive: bool,
}

#[derive(Debug)]
pub struct HeadParser {
    is_head_request: bool,
    max_bytes: usize,
    /// The length of the input when it was last found incomplete.
    incomplete_bytes: usize,
}

impl HeadParser {
    pub fn new(is_head_request: bool, max_bytes: usize) -> Self {
        Self { is_head_request, max_bytes, incomplete_bytes: 0 }
    }

    /// Removes interim responses and the head of the final one from `received`. Returns `None` if it needs more.
    pub fn parse(&mut self, received: &mut BytesMut) -> io::Result<Option<Head>> {
        while self.may_be_complete(received) {
            let allowed = received.get(..self.max_bytes).unwrap_or(&received[..]);
            let Some((parts, length)) = parse_parts(allowed)? else { break };

            received.advance(length);
            self.incomplete_bytes = 0;

            if !parts.status.is_informational() || parts.status == StatusCode::SWITCHING_PROTOCOLS {
                return self.frame(parts).map(Some);
            }
        }

        if received.len() >= self.max_bytes {
            return Err(invalid("the response headers are too large"));
        }
        self.incomplete_bytes = received.len();
        Ok(None)
    }

    /// Parsing a head again after every read would take quadratic time, so this waits for an empty line.
    fn may_be_complete(&self, received: &[u8]) -> bool {
        let recent = received.get(self.incomplete_bytes.saturating_sub(2)..).unwrap_or_default();
        let has = |end: &[u8]| memchr::memmem::find(recent, end).is_some();

        self.incomplete_bytes == 0 || has(b"\n\r\n") || has(b"\n\n")
    }

    fn frame(&self, parts: Parts) -> io::Result<Head> {
        let mut length = ContentLength::Absent;
        let mut last_codings = None;
        let mut wants_close = parts.status == StatusCode::SWITCHING_PROTOCOLS;
        let mut is_persistent = parts.version == Version::HTTP_11;

        for (name, value) in &parts.headers {
            match *name {
                header::CONTENT_LENGTH => length.add(value),
                header::TRANSFER_ENCODING => last_codings = Some(value),
                header::CONNECTION => {
                    wants_close |= header_list::has_item(value, "close");
                    is_persistent |= header_list::has_item(value, "keep-alive");
                }
                _ => {}
            }
        }

        let decoder = match (last_codings, length) {
            _ if self.is_head_request || matches!(parts.status.as_u16(), 101 | 204 | 304) => BodyDecoder::Length(0),
            (Some(_), _) if parts.version == Version::HTTP_10 => {
                return Err(invalid("an HTTP/1.0 response has a Transfer-Encoding"));
            }
            (Some(codings), _) if fields::ends_in_chunked(codings) => BodyDecoder::Chunked(ChunkedDecoder::default()),
            (Some(_), _) | (None, ContentLength::Absent) => BodyDecoder::UntilClose,
            (None, ContentLength::Valid(length)) if length <= MAX_CONTENT_LENGTH => BodyDecoder::Length(length),
            (None, _) => return Err(invalid("invalid Content-Length")),
        };

        let keep_alive = is_persistent && !wants_close && !matches!(decoder, BodyDecoder::UntilClose);
        Ok(Head { parts, decoder, keep_alive })
    }
}

/// Returns the head and its length, or `None` if it is incomplete.
fn parse_parts(input: &[u8]) -> io::Result<Option<(Parts, usize)>> {
    let mut slots = [const { MaybeUninit::uninit() }; MAX_FIELDS];
    let mut parsed = httparse::Response::new(&mut []);

    let status = httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, input, &mut slots);
    let httparse::Status::Complete(length) = status.map_err(io::Error::other)? else { return Ok(None) };

    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(io::Error::other)?;
    parts.version = if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 };
    parts.headers = header_map(&input[..length], parsed.headers)?;

    if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != parts.status.canonical_reason()) {
        parts.extensions.insert(ReasonPhrase::try_from(reason.as_bytes()).map_err(io::Error::other)?);
    }
    Ok(Some((parts, length)))
}

/// The values share one copy of `source`, from which `fields` were parsed. They may outlive the read buffer by far, in
/// the compression table of an HTTP/2 client.
pub fn header_map(source: &[u8], fields: &[httparse::Header<'_>]) -> io::Result<HeaderMap> {
    let copy = Bytes::copy_from_slice(source);
    let mut headers = HeaderMap::with_capacity(fields.len() + SPARE_FIELDS);

    for field in fields {
        let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(io::Error::other)?;
        let value = if field.value.is_empty() {
            Bytes::new()
        } else {
            let start = field.value.as_ptr().addr() - source.as_ptr().addr();
            copy.slice(start..start + field.value.len())
        };

        headers.append(name, HeaderValue::from_maybe_shared(value).map_err(io::Error::other)?);
    }
    Ok(headers)
}

#[derive(Debug)]
pub enum BodyDecoder {
    /// With the number of bytes that remain.
    Length(u64),
    Chunked(ChunkedDecoder),
    UntilClose,
}

impl BodyDecoder {
    /// Removes the next frame from `received`. Returns `None` if it needs more, or if the body is finished.
    pub fn decode(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame<Bytes>>> {
        match self {
            Self::Length(remaining) => Ok(take_data(received, remaining)),
            Self::Chunked(decoder) => decoder.decode(received),
            Self::UntilClose => Ok((!received.is_empty()).then(|| Frame::data(received.split().freeze()))),
        }
    }

    /// Fails if the backend closed the connection within the body.
    pub fn end_of_stream(&mut self) -> io::Result<()> {
        if !matches!(self, Self::UntilClose) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        *self = Self::Length(0);
        Ok(())
    }

    pub fn is_finished(&self) -> bool {
        match self {
            Self::Length(remaining) => *remaining == 0,
            Self::Chunked(decoder) => decoder.is_finished(),
            Self::UntilClose => false,
        }
    }
}

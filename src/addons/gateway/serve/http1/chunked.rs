//! Decodes the chunked transfer coding (RFC 9112, 7.1). Every line must end in CRLF.

use crate::serve::http1::response::{MAX_FIELDS, header_map};
use crate::serve::http1::{invalid, take_data};
use bytes::{Buf as _, Bytes, BytesMut};
use hyper::body::Frame;
use std::io;

/// Limits the extensions of all chunks together.
const MAX_EXTENSION_BYTES: usize = 16 << 10;
const MAX_TRAILER_BYTES: usize = 16 << 10;

/// What the decoder expects next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    FirstDigit,
    Digit,
    Whitespace,
    Extension,
    SizeLineFeed,
    Data,
    DataCarriageReturn,
    DataLineFeed,
    Trailers,
    Finished,
}

#[derive(Debug, Default)]
pub struct ChunkedDecoder {
    state: State,
    /// The size of the current chunk, less the data that has been returned.
    remaining: u64,
    extension_bytes: usize,
}

impl ChunkedDecoder {
    /// Removes the next frame from `received`. Returns `None` if it needs more, or if the body is finished.
    pub fn decode(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame<Bytes>>> {
        loop {
            match self.state {
                State::Finished => return Ok(None),
                State::Trailers => return self.decode_trailers(received),
                State::Data if self.remaining > 0 => return Ok(take_data(received, &mut self.remaining)),
                State::Data => self.state = State::DataCarriageReturn,
                _ if received.is_empty() => return Ok(None),
                _ => self.state = self.next_state(received.get_u8()).ok_or_else(|| invalid("invalid chunk"))?,
            }
        }
    }

    /// `None` if the byte is not allowed here.
    fn next_state(&mut self, byte: u8) -> Option<State> {
        match (self.state, byte) {
            (State::FirstDigit | State::Digit, _) if byte.is_ascii_hexdigit() => {
                let digit = char::from(byte).to_digit(16)?;
                self.remaining = self.remaining.checked_mul(16)? + u64::from(digit);
                Some(State::Digit)
            }
            (State::Digit | State::Whitespace, b' ' | b'\t') => Some(State::Whitespace),
            (State::Digit | State::Whitespace, b';') => Some(State::Extension),
            (State::Digit | State::Whitespace | State::Extension, b'\r') => Some(State::SizeLineFeed),
            (State::Extension, _) if byte != b'\n' => {
                self.extension_bytes += 1;
                (self.extension_bytes < MAX_EXTENSION_BYTES).then_some(State::Extension)
            }
            (State::SizeLineFeed, b'\n') if self.remaining == 0 => Some(State::Trailers),
            (State::SizeLineFeed, b'\n') => Some(State::Data),
            (State::DataCarriageReturn, b'\r') => Some(State::DataLineFeed),
            (State::DataLineFeed, b'\n') => Some(State::FirstDigit),
            _ => None,
        }
    }

    fn decode_trailers(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame<Bytes>>> {
        if received.starts_with(b"\r\n") {
            received.advance(2);
            self.state = State::Finished;
            return Ok(None);
        }

        let allowed = received.get(..MAX_TRAILER_BYTES).unwrap_or(&received[..]);
        let length = match memchr::memmem::find(allowed, b"\r\n\r\n") {
            Some(start) => start + 4,
            None if allowed.len() < MAX_TRAILER_BYTES => return Ok(None),
            None => return Err(invalid("the trailers are too large")),
        };

        let section = received.split_to(length);
        let mut slots = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let line_count = memchr::memmem::find_iter(&section, b"\r\n").count();

        // httparse also accepts a bare LF, which yields another number of fields.
        let fields = match httparse::parse_headers(&section, &mut slots) {
            Ok(httparse::Status::Complete((end, fields))) if end == length && fields.len() + 1 == line_count => fields,
            _ => return Err(invalid("invalid trailers")),
        };

        let trailers = header_map(&section, fields)?;
        self.state = State::Finished;
        Ok(Some(Frame::trailers(trailers)))
    }

    pub fn is_finished(&self) -> bool {
        self.state == State::Finished
    }
}

//! SPDY frame encoding and decoding.

use super::headers;
use crate::stream::CHUNK_SIZE;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _};

const MAX_CONTROL_FRAME_BYTES: usize = 64 * 1024;

/// Flag of the sender's last frame on a stream.
const FIN: u8 = 1;

#[derive(Debug, PartialEq)]
pub(crate) enum Frame {
    /// `SYN_STREAM`: opens a stream. Its headers are still compressed.
    Open {
        id: u32,
        block: Vec<u8>,
        fin: bool,
    },
    Data {
        id: u32,
        data: Vec<u8>,
        fin: bool,
    },
    /// `RST_STREAM`: aborts a stream.
    Reset {
        id: u32,
    },
    /// `PING`: must be echoed.
    Ping {
        id: u32,
    },
    /// `GOAWAY`: no new streams.
    GoAway,
    /// A control frame that is ignored.
    Other,
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|four| four.try_into().ok()).map_or(0, u32::from_be_bytes)
}

/// Reads frames. A data frame can have 16 MiB, so a long one is returned as several.
#[derive(Default)]
pub(crate) struct FrameReader {
    unfinished: Option<DataHead>,
}

struct DataHead {
    id: u32,
    remaining: usize,
    fin: bool,
}

impl FrameReader {
    /// # Errors
    ///
    /// The connection has closed, or the frame is invalid.
    pub(crate) async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
        if let Some(head) = self.unfinished.take() {
            return self.read_data(from, head).await;
        }

        let mut head = [0; 8];
        from.read_exact(&mut head).await?;
        let [first, second, third, fourth, flags, rest @ ..] = head;
        let length = rest.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        let fin = flags & FIN != 0;

        let is_control = first & 0x80 != 0;
        if !is_control {
            let id = u32::from_be_bytes([first, second, third, fourth]);
            return self.read_data(from, DataHead { id, remaining: length, fin }).await;
        }

        if length > MAX_CONTROL_FRAME_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("SPDY frame too large: {length} bytes")));
        }
        let mut body = vec![0; length];
        from.read_exact(&mut body).await?;

        Ok(parse_control(u16::from_be_bytes([third, fourth]), &body, fin))
    }

    async fn read_data(&mut self, from: &mut (impl AsyncRead + Unpin), head: DataHead) -> io::Result<Frame> {
        let mut data = vec![0; head.remaining.min(CHUNK_SIZE)];
        from.read_exact(&mut data).await?;

        let remaining = head.remaining - data.len();
        self.unfinished = (remaining > 0).then_some(DataHead { remaining, ..head });

        Ok(Frame::Data { id: head.id, data, fin: head.fin && remaining == 0 })
    }
}

fn parse_control(kind: u16, body: &[u8], fin: bool) -> Frame {
    let id = u32_at(body, 0) & 0x7fff_ffff;

    match kind {
        1 => Frame::Open { id, block: body.get(10..).unwrap_or_default().to_vec(), fin },
        3 => Frame::Reset { id },
        6 => Frame::Ping { id: u32_at(body, 0) },
        7 => Frame::GoAway,
        _ => Frame::Other,
    }
}

fn control(kind: u8, flags: u8, body: &[u8]) -> Vec<u8> {
    let mut out = vec![0x80, 3, 0, kind, flags];
    out.extend((body.len() as u32).to_be_bytes().iter().skip(1));
    out.extend(body);
    out
}

/// Encodes a `SYN_REPLY`, which accepts a stream.
pub(super) fn reply(id: u32, first: bool) -> Vec<u8> {
    let body = [&id.to_be_bytes()[..], &headers::empty_block(first)].concat();
    control(2, 0, &body)
}

/// Encodes the reply to a ping.
pub(super) fn pong(id: u32) -> Vec<u8> {
    control(6, 0, &id.to_be_bytes())
}

/// Encodes a frame that clients ignore: the reply to a ping that they have not sent. A ping of our own would need a reply,
/// and a Go client that cannot write it, because its input is held back, stops reading.
pub(super) fn heartbeat() -> Vec<u8> {
    pong(u32::MAX)
}

/// Encodes a data frame.
pub(super) fn data(id: u32, data: &[u8]) -> Vec<u8> {
    data_with_flags(id, data, 0)
}

/// Encodes the empty data frame that ends a stream.
pub(super) fn fin(id: u32) -> Vec<u8> {
    data_with_flags(id, &[], FIN)
}

fn data_with_flags(id: u32, data: &[u8], flags: u8) -> Vec<u8> {
    let mut out = Vec::with_capacity(data.len() + 8);
    out.extend(id.to_be_bytes());
    out.push(flags);
    out.extend((data.len() as u32).to_be_bytes().iter().skip(1));
    out.extend(data);
    out
}

//! Just enough of a client of Kubernetes' WebSocket subprotocols to send a message of any size as one frame, which kubectl
//! never does.

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::{Read, Write as _};
use std::net::TcpStream;

const FIN: u8 = 0x80;
const MASKED: u8 = 0x80;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const NORMAL_CLOSURE: [u8; 2] = 1000_u16.to_be_bytes();

/// The data that has arrived on each channel.
pub type Channels = [Vec<u8>; 4];

pub struct WebSocket {
    stream: TcpStream,
    is_base64: bool,
}

impl WebSocket {
    /// An empty `protocol` requests none.
    pub fn open(mut stream: TcpStream, path: &str, protocol: &str) -> Result<Self> {
        let offer = if protocol.is_empty() { String::new() } else { format!("Sec-WebSocket-Protocol: {protocol}\r\n") };
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{offer}\r\n"
        )?;
        expect_head(&stream, 101)?;

        Ok(Self { stream, is_base64: protocol.contains("base64") })
    }

    /// Sends a ping, and then the message. A mask of zeros leaves the data as it is.
    pub fn send(&self, channel: u8, data: &[u8]) -> Result<()> {
        let (kind, message) = match self.is_base64 {
            true => (TEXT, format!("{channel}{}", STANDARD.encode(data)).into_bytes()),
            false => (BINARY, [&[channel], data].concat()),
        };

        let ping = [FIN | PING, MASKED, 0, 0, 0, 0];
        let length = (message.len() as u64).to_be_bytes();
        let head = [&ping[..], &[FIN | kind, MASKED | 127], &length, &[0; 4]].concat();

        (&self.stream).write_all(&head)?;
        Ok((&self.stream).write_all(&message)?)
    }

    /// Collects messages until the server closes the WebSocket or they are complete.
    pub fn receive(&self, channels: &mut Channels, is_complete: impl Fn(&Channels) -> bool) -> Result<()> {
        while !is_complete(channels)
            && let Some(message) = self.next_message()?
        {
            let Some((&channel, data)) = message.split_first() else { continue };
            let channel = if self.is_base64 { channel.wrapping_sub(b'0') } else { channel };

            channels.get_mut(usize::from(channel)).context("unknown channel")?.extend(self.decode(data)?);
        }

        Ok(())
    }

    /// Collects all messages of a subprotocol without channels.
    pub fn receive_plain(&self) -> Result<Vec<u8>> {
        let mut received = Vec::new();
        while let Some(message) = self.next_message()? {
            received.extend(self.decode(&message)?);
        }

        Ok(received)
    }

    fn decode(&self, data: &[u8]) -> Result<Vec<u8>> {
        Ok(if self.is_base64 { STANDARD.decode(data)? } else { data.to_vec() })
    }

    /// `None` once the server has closed the WebSocket without an error.
    fn next_message(&self) -> Result<Option<Vec<u8>>> {
        loop {
            let [kind, length] = read_array(&self.stream)?;
            let length = match length {
                126 => u16::from_be_bytes(read_array(&self.stream)?).into(),
                127 => u64::from_be_bytes(read_array(&self.stream)?),
                length => length.into(),
            };

            let mut message = vec![0; usize::try_from(length)?];
            (&self.stream).read_exact(&mut message)?;

            match kind & !FIN {
                TEXT | BINARY => return Ok(Some(message)),
                CLOSE => {
                    ensure!(message.starts_with(&NORMAL_CLOSURE), "closed with {}", message.escape_ascii());
                    return Ok(None);
                }
                _ => {}
            }
        }
    }
}

/// Reads the head of an HTTP/1 response, and nothing after it.
pub fn expect_head(stream: &TcpStream, status: u16) -> Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.extend(read_array::<1>(stream).context("no response")?);
    }

    ensure!(head.starts_with(format!("HTTP/1.1 {status}").as_bytes()), "{}", String::from_utf8_lossy(&head));
    Ok(())
}

fn read_array<const N: usize>(mut reader: impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).context("the connection ended early")?;

    Ok(bytes)
}

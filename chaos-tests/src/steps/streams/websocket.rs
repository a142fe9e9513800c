//! Just enough of a client of `v4.channel.k8s.io` to send a message of any size as one frame, which kubectl never does.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write as _};
use std::net::TcpStream;

const FIN: u8 = 0x80;
const MASKED: u8 = 0x80;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;

/// The data that has arrived on each channel.
pub type Channels = [Vec<u8>; 4];

pub struct WebSocket(TcpStream);

impl WebSocket {
    pub fn open(mut stream: TcpStream, path: &str) -> Result<Self> {
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
             Sec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n"
        )?;

        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(read_array::<1>(&stream)?);
        }
        ensure!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));

        Ok(Self(stream))
    }

    /// Sends a ping, and then the message. A mask of zeros leaves the data as it is.
    pub fn send(&self, channel: u8, data: &[u8]) -> Result<()> {
        let ping = [FIN | PING, MASKED, 0, 0, 0, 0];
        let length = (data.len() as u64 + 1).to_be_bytes();
        let head = [&ping[..], &[FIN | BINARY, MASKED | 127], &length, &[0; 4], &[channel]].concat();

        (&self.0).write_all(&head)?;
        Ok((&self.0).write_all(data)?)
    }

    /// Collects messages until the server closes the WebSocket or they are complete.
    pub fn receive(&self, channels: &mut Channels, is_complete: impl Fn(&Channels) -> bool) -> Result<()> {
        while !is_complete(channels) {
            let [kind, length] = read_array(&self.0)?;
            let length = match length {
                126 => u16::from_be_bytes(read_array(&self.0)?).into(),
                127 => u64::from_be_bytes(read_array(&self.0)?),
                length => length.into(),
            };

            let mut message = vec![0; usize::try_from(length)?];
            (&self.0).read_exact(&mut message)?;

            match (kind & !FIN, message.split_first()) {
                (CLOSE, _) => break,
                (BINARY, Some((&channel, data))) => {
                    channels.get_mut(usize::from(channel)).context("unknown channel")?.extend(data);
                }
                _ => {}
            }
        }

        Ok(())
    }
}

fn read_array<const N: usize>(mut reader: impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes).context("the connection ended without a close frame")?;

    Ok(bytes)
}

//! A minimal PostgreSQL client: the simple query protocol, with `trust` authentication.

use anyhow::{Context, Result, bail};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const PROTOCOL_VERSION: u32 = 3 << 16;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Connection(TcpStream);

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut connection = Self(stream);
        connection.exchange(b"", &[&PROTOCOL_VERSION.to_be_bytes()[..], &b"user\0postgres\0\0"[..]].concat())?;
        Ok(connection)
    }

    /// Runs a statement in its own transaction, and returns the values of its single column once it has committed.
    pub fn query(&mut self, sql: &str) -> Result<Vec<String>> {
        self.exchange(b"Q", format!("{sql}\0").as_bytes())
    }

    /// Sends a message, and reads until the server is ready for the next.
    fn exchange(&mut self, tag: &[u8], body: &[u8]) -> Result<Vec<String>> {
        let length = u32::try_from(body.len() + 4)?.to_be_bytes();
        self.0.write_all(&[tag, &length[..], body].concat())?;

        let mut rows = Vec::new();
        loop {
            let mut header = [0_u8; 5];
            self.0.read_exact(&mut header)?;
            let [tag, length @ ..] = header;
            let mut body = vec![0; usize::try_from(u32::from_be_bytes(length))?.saturating_sub(4)];
            self.0.read_exact(&mut body)?;

            match tag {
                // The value follows the number of columns and its own length.
                b'D' => rows.push(String::from_utf8_lossy(body.get(6..).context("short row")?).into_owned()),
                b'E' => bail!("{}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}

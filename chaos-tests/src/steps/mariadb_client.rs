//! A minimal MariaDB client: the text protocol, for a user without a password.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Also the name of its database.
pub const USER: &str = "writer";

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// `CLIENT_MYSQL`, `CONNECT_WITH_DB`, `PROTOCOL_41` and `SECURE_CONNECTION`.
const CAPABILITIES: u32 = 0x1 | 0x8 | 0x200 | 0x8000;
const MAX_PACKET_BYTES: u32 = 1 << 24;
const UTF8: u8 = 45;
const COM_QUERY: u8 = 3;

const OK: u8 = 0;
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;

pub struct Connection(TcpStream);

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut connection = Self(stream);
        connection.receive()?;

        let mut login = [CAPABILITIES.to_le_bytes(), MAX_PACKET_BYTES.to_le_bytes()].concat();
        login.push(UTF8);
        login.extend([0; 23]);
        // The user, a password of no bytes, and the database.
        login.extend(format!("{USER}\0\0{USER}\0").bytes());
        connection.send(1, &login)?;

        ensure!(connection.receive()?.first() == Some(&OK), "the server asks for a password");
        Ok(connection)
    }

    /// Runs a statement in its own transaction, and returns the values of its single column once it has committed. Values
    /// must be shorter than 251 bytes.
    pub fn query(&mut self, sql: &str) -> Result<Vec<String>> {
        self.send(0, &[&[COM_QUERY], sql.as_bytes()].concat())?;
        if self.receive()?.first() == Some(&OK) {
            return Ok(Vec::new());
        }

        let _columns = self.receive_list()?;
        let value = |row: &Vec<u8>| Ok(String::from_utf8_lossy(row.get(1..).context("empty row")?).into_owned());
        self.receive_list()?.iter().map(value).collect()
    }

    fn send(&mut self, sequence: u8, body: &[u8]) -> Result<()> {
        let [a, b, c, _] = u32::try_from(body.len())?.to_le_bytes();

        Ok(self.0.write_all(&[&[a, b, c, sequence], body].concat())?)
    }

    fn receive(&mut self) -> Result<Vec<u8>> {
        let mut header = [0_u8; 4];
        self.0.read_exact(&mut header)?;
        let [a, b, c, _sequence] = header;

        let mut body = vec![0; usize::try_from(u32::from_le_bytes([a, b, c, 0]))?];
        self.0.read_exact(&mut body)?;

        ensure!(body.first() != Some(&ERROR), "{}", String::from_utf8_lossy(body.get(3..).unwrap_or_default()));
        Ok(body)
    }

    fn receive_list(&mut self) -> Result<Vec<Vec<u8>>> {
        let mut packets = Vec::new();
        loop {
            match self.receive()? {
                packet if packet.first() == Some(&EOF) => return Ok(packets),
                packet => packets.push(packet),
            }
        }
    }
}

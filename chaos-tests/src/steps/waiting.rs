//! Clients that wait for an answer and have nothing to send.

use anyhow::{Context, Result, bail};
use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Connections on which nothing happens.
pub(super) struct Waiting(Vec<TcpStream>);

impl Waiting {
    /// So many, to `ip:port`.
    pub(super) fn at(server: &str, count: usize) -> Result<Self> {
        let all: Result<_, _> = (0..count).map(|_| TcpStream::connect(server)).collect();
        Ok(Self(all.with_context(|| format!("connect to {server}"))?))
    }

    /// Each of them learns that its connection is over.
    pub(super) fn are_told(self) -> Result<()> {
        for mut stream in self.0 {
            stream.set_read_timeout(Some(PATIENCE))?;
            if stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                bail!("a client still waits for a machine that is gone: {stream:?}");
            }
        }
        Ok(())
    }
}

//! Idle TCP clients, to check that they are disconnected when their server is gone.

use anyhow::{Context, Result, bail};
use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct IdleConnections(Vec<TcpStream>);

impl IdleConnections {
    /// Opens `count` connections to `ip:port`.
    pub(super) fn open(server: &str, count: usize) -> Result<Self> {
        let all: Result<_, _> = (0..count).map(|_| TcpStream::connect(server)).collect();
        Ok(Self(all.with_context(|| format!("connect to {server}"))?))
    }

    /// Checks that each connection is closed or reset within the timeout.
    pub(super) fn ensure_closed(self) -> Result<()> {
        for mut stream in self.0 {
            stream.set_read_timeout(Some(READ_TIMEOUT))?;
            if stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                bail!("a connection to a dead machine is still open: {stream:?}");
            }
        }
        Ok(())
    }
}

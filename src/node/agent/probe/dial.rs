//! Resolves a host and connects to whichever of its addresses accepts.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};

/// How long an attempt may be pending before the next address is tried as well. Same as in Go's dialer.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("the pod has no IP address yet")]
    NoPodIp,
    #[error("lookup {host}: {source}")]
    Lookup { host: String, source: io::Error },
    #[error("dial tcp: the host has no address")]
    NoAddress,
    #[error("dial tcp {address}: connect: {source}")]
    Connect { address: SocketAddr, source: io::Error },
}

pub(super) async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, DialError> {
    let addresses =
        lookup_host((host, port)).await.map_err(|source| DialError::Lookup { host: host.to_owned(), source })?;
    Ok(addresses.collect())
}

/// Tries the addresses in order. Returns the first connection, or the first error if all attempts fail.
pub(super) async fn connect(addresses: &[SocketAddr]) -> Result<TcpStream, DialError> {
    let mut untried = addresses.iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error: Option<DialError> = None;

    loop {
        if let Some(address) = untried.next() {
            attempts.push(connect_to(*address));
        }

        match tokio::time::timeout(FALLBACK_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
            Ok(None) => return Err(first_error.unwrap_or(DialError::NoAddress)),
            Err(_elapsed) => {}
        }
    }
}

async fn connect_to(address: SocketAddr) -> Result<TcpStream, DialError> {
    TcpStream::connect(address).await.map_err(|source| DialError::Connect { address, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn tries_every_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();

        let not_listening = TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = not_listening.local_addr().unwrap();

        assert_eq!(connect(&[closed, open]).await.unwrap().peer_addr().unwrap(), open);
        assert!(connect(&[closed]).await.unwrap_err().to_string().contains(&closed.to_string()));
        assert!(connect(&[]).await.is_err());
    }
}

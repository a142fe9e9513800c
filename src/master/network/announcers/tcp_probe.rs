//! A TCP probe that tells whether the machine of a silent node agent is alive.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A kernel responds within this time even on a busy machine.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(125);
/// Tolerates one lost packet.
const MAX_ATTEMPTS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeResult {
    /// The agent's port is open.
    Connected,
    /// The machine is alive, but nothing listens on the port.
    Refused,
    NoResponse,
}

pub(super) async fn probe(agent: SocketAddr) -> ProbeResult {
    for _ in 0..MAX_ATTEMPTS {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(agent)).await {
            Ok(Ok(_)) => return ProbeResult::Connected,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return ProbeResult::Refused,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    ProbeResult::NoResponse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn distinguishes_open_port_from_refused_connection() {
        let agent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = agent.local_addr().unwrap();
        assert_eq!(probe(address).await, ProbeResult::Connected);
        drop(agent);
        assert_eq!(probe(address).await, ProbeResult::Refused);
    }
}

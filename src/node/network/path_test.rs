//! Carries out a [`PathTest`].

use crate::interface::PathTest;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

/// Allows for two retransmissions.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

pub async fn passes(test: PathTest) -> bool {
    match test {
        PathTest::Accepts(address) => matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))),
        PathTest::Responds(address) => match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(result) => result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused),
            Err(_) => false,
        },
        PathTest::HasRoute(address) => {
            match UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await {
                Ok(socket) => socket.connect(address).await.is_ok(),
                Err(_) => false,
            }
        }
    }
}

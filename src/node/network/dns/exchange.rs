//! One DNS exchange with one server: over UDP, falling back to TCP if the response is truncated.

use crate::dns::cache::QueryKey;
use crate::dns::wire;
use hickory_proto::op::Message;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the query, retransmitting until a response arrives.
pub async fn exchange(server: SocketAddr, key: &QueryKey) -> std::io::Result<Message> {
    let id = rand::random();
    let request = wire::encode_query(key, id).ok_or_else(|| std::io::Error::other("failed to encode the DNS query"))?;
    let response = exchange_udp(server, key, id, &request).await?;
    if response.metadata.truncation {
        return exchange_tcp(server, key, id, &request).await;
    }
    Ok(response)
}

async fn exchange_udp(server: SocketAddr, key: &QueryKey, id: u16, request: &[u8]) -> std::io::Result<Message> {
    let any = match server {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;

    let mut buffer = vec![0; 4096];
    loop {
        socket.send(request).await?;
        let receive = async {
            loop {
                let length = socket.recv(&mut buffer).await?;
                if let Some(message) = wire::parse_response(key, id, &buffer[..length]) {
                    return Ok(message);
                }
            }
        };

        if let Ok(response) = timeout(RETRANSMIT_INTERVAL, receive).await {
            return response;
        }
    }
}

async fn exchange_tcp(server: SocketAddr, key: &QueryKey, id: u16, request: &[u8]) -> std::io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, request).await?;
    let response = read_message(&mut stream).await?;
    wire::parse_response(key, id, &response)
        .ok_or_else(|| std::io::Error::other("DNS response does not match the query"))
}

/// Reads one length-prefixed DNS message.
pub async fn read_message(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes one length-prefixed DNS message in a single write.
pub async fn write_message(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| std::io::Error::other("DNS message exceeds 64 KiB"))?;
    let mut framed = Vec::with_capacity(message.len() + 2);
    framed.extend_from_slice(&length.to_be_bytes());
    framed.extend_from_slice(message);
    stream.write_all(&framed).await
}

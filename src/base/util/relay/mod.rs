//! Passes bytes between connections, so that each peer can tell a complete stream from a broken one.

mod read_first;
mod resettable;
#[cfg(test)]
mod tests;

pub use read_first::ReadFirst;
pub use resettable::{ResetHandle, Resettable};

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

const BUFFER_BYTES: usize = 8 << 10;

/// Copies in both directions until both have ended, and returns the number of bytes that `client` was sent. A side is
/// shut down only after the other has ended normally, so an armed [`Resettable`] passes a failure on as a reset.
///
/// # Errors
/// Either connection has broken.
pub async fn splice(client: impl AsyncRead + AsyncWrite, server: impl AsyncRead + AsyncWrite) -> io::Result<u64> {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, to_server) = tokio::io::split(server);

    let (_, sent) = tokio::try_join!(copy(from_client, to_server), copy(from_server, to_client))?;
    Ok(sent)
}

/// [`splice`] for two plain sockets.
///
/// # Errors
/// Either connection has broken. The other is then reset.
pub async fn splice_tcp(client: TcpStream, server: TcpStream) -> io::Result<u64> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    splice(Resettable::armed(client), Resettable::armed(server)).await
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<u64> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    let mut copied = 0;

    loop {
        buffer.clear();
        match from.read_buf(&mut buffer).await {
            Ok(0) => break,
            Ok(length) => copied += length as u64,
            // Many TLS peers close without `close_notify`, which nginx and Go also take for the end.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(error),
        }

        to.write_all(&buffer).await?;
        to.flush().await?;
    }

    to.shutdown().await?;
    Ok(copied)
}

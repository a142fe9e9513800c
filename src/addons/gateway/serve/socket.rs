//! Upstream TCP socket whose timeouts distinguish a dead node from a slow pod.

use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// `TCP_USER_TIMEOUT`: data that stays unacknowledged this long went to a dead node.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);
/// TCP keepalive interval, which detects a dead node while waiting for a response.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Every node buffers at least this much data that its pod has not read. Beyond that, the kernel does not distinguish a
/// dead node from a full receive window.
const MIN_RECEIVE_WINDOW: usize = 32 << 10;
/// `TCP_USER_TIMEOUT` while the receive window may be full: a pod may pause reading for this long.
const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct UpstreamSocket {
    stream: TcpStream,
    /// Bytes written since the last read.
    sent: usize,
    /// [`SLOW_READER_TIMEOUT`] applies instead of [`ACK_TIMEOUT`].
    long_timeout: bool,
}

impl UpstreamSocket {
    /// Configures a newly connected stream.
    ///
    /// # Errors
    ///
    /// Fails if the stream is already closed.
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_user_timeout(Some(ACK_TIMEOUT))?;
        socket.set_tcp_keepalive(
            &TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL).with_retries(2),
        )?;
        Ok(Self { stream, sent: 0, long_timeout: false })
    }

    fn on_write(&mut self, written: &Poll<io::Result<usize>>) {
        match written {
            Poll::Ready(Ok(bytes)) => self.sent = self.sent.saturating_add(*bytes),
            Poll::Ready(Err(_)) => {}
            // Even the local send buffer is full.
            Poll::Pending => self.sent = usize::MAX,
        }
        if self.sent > MIN_RECEIVE_WINDOW {
            self.set_long_timeout(true);
        }
    }

    fn on_read(&mut self) {
        self.sent = 0;
        self.set_long_timeout(false);
    }

    fn set_long_timeout(&mut self, long_timeout: bool) {
        if std::mem::replace(&mut self.long_timeout, long_timeout) != long_timeout {
            let timeout = if long_timeout { SLOW_READER_TIMEOUT } else { ACK_TIMEOUT };
            // This only fails on a closed socket, where it does not matter.
            let _ = SockRef::from(&self.stream).set_tcp_user_timeout(Some(timeout));
        }
    }
}

impl AsyncRead for UpstreamSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let socket = self.get_mut();
        let read = Pin::new(&mut socket.stream).poll_read(context, buffer);
        if read.is_ready() {
            socket.on_read();
        }
        read
    }
}

impl AsyncWrite for UpstreamSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let socket = self.get_mut();
        let written = Pin::new(&mut socket.stream).poll_write(context, bytes);
        socket.on_write(&written);
        written
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = self.get_mut();
        let written = Pin::new(&mut socket.stream).poll_write_vectored(context, slices);
        socket.on_write(&written);
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn large_body_extends_user_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut pod, _) = listener.accept().await.unwrap();
        let mut socket = UpstreamSocket::new(stream).unwrap();
        let timeout = |socket: &UpstreamSocket| SockRef::from(&socket.stream).tcp_user_timeout().unwrap().unwrap();

        socket.write_all(b"a short request").await.unwrap();
        assert_eq!(timeout(&socket), ACK_TIMEOUT);

        socket.write_all(&[0; MIN_RECEIVE_WINDOW]).await.unwrap();
        assert_eq!(timeout(&socket), SLOW_READER_TIMEOUT);

        pod.write_all(b"x").await.unwrap();
        socket.read_u8().await.unwrap();
        assert_eq!(timeout(&socket), ACK_TIMEOUT, "the next request must detect a dead node quickly");
    }
}

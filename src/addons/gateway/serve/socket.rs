//! Upstream TCP socket whose timeouts distinguish a dead node from a slow pod.
//!
//! `TCP_USER_TIMEOUT` finds a dead node within seconds, but it also counts the time during which a healthy pod's
//! receive window is closed. So the short timeout applies only while too little is unread to close that window.

use parking_lot::Mutex;
use raftsman_util::relay::{ResetHandle, Resettable};
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Data that stays unacknowledged this long went to a dead node.
const ACK_TIMEOUT: Duration = Duration::from_secs(3);
/// TCP keepalive interval, which detects a dead node while waiting for a response.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Every node buffers at least this much data that its pod has not read.
const MIN_RECEIVE_WINDOW: usize = 32 << 10;
/// How long a pod may pause reading unless its route allows more, as in nginx.
pub const DEFAULT_PAUSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel rejects a timeout whose milliseconds overflow an `int`.
const MAX_PAUSE_TIMEOUT: Duration = Duration::from_secs(24 * 24 * 3600);

/// An upper bound on the data that the pod has not read. The socket counts its writes, and the HTTP connection above it
/// says when the pod must have read them.
#[derive(Debug, Clone)]
pub struct UnreadData(Arc<Mutex<Unread>>);

#[derive(Debug)]
struct Unread {
    bytes: usize,
    /// The last write found the local send buffer full.
    is_blocked: bool,
    pause_timeout: Duration,
    is_multiplexed: bool,
}

impl UnreadData {
    /// For HTTP/1 and its tunnels, in which a pod may write without reading.
    pub fn sequential() -> Self {
        let unread =
            Unread { bytes: 0, is_blocked: false, pause_timeout: DEFAULT_PAUSE_TIMEOUT, is_multiplexed: false };

        Self(Arc::new(Mutex::new(unread)))
    }

    /// For HTTP/2. Its servers pause a stream by flow control and keep reading the socket, so one that writes has read.
    pub fn multiplexed() -> Self {
        let unread = Self::sequential();
        unread.0.lock().is_multiplexed = true;
        unread
    }

    /// Call this before an HTTP/1 request, when the pod has responded to all earlier data.
    pub fn begin_exchange(&self, pause_timeout: Duration) {
        let mut unread = self.0.lock();
        unread.bytes = 0;
        unread.pause_timeout = pause_timeout;
    }

    /// A shared connection allows the longest pause that any of its requests does.
    pub fn extend_pause_timeout(&self, pause_timeout: Duration) {
        let mut unread = self.0.lock();
        unread.pause_timeout = unread.pause_timeout.max(pause_timeout);
    }
}

impl Unread {
    fn timeout(&self) -> Duration {
        if self.bytes > MIN_RECEIVE_WINDOW { self.pause_timeout.min(MAX_PAUSE_TIMEOUT) } else { ACK_TIMEOUT }
    }
}

#[derive(Debug)]
pub struct UpstreamSocket {
    stream: Resettable,
    unread: UnreadData,
    /// The current `TCP_USER_TIMEOUT`.
    timeout: Duration,
}

impl UpstreamSocket {
    /// Configures a newly connected stream.
    ///
    /// # Errors
    ///
    /// Fails if the stream is already closed.
    pub fn new(stream: TcpStream, unread: UnreadData, reset: ResetHandle) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_user_timeout(Some(ACK_TIMEOUT))?;
        socket.set_tcp_keepalive(
            &TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL).with_retries(2),
        )?;
        Ok(Self { stream: Resettable::new(stream, reset), unread, timeout: ACK_TIMEOUT })
    }

    fn on_write(&mut self, written: &Poll<io::Result<usize>>) {
        self.update(|unread| {
            unread.is_blocked = written.is_pending();
            match written {
                Poll::Ready(Ok(bytes)) => unread.bytes = unread.bytes.saturating_add(*bytes),
                Poll::Ready(Err(_)) => {}
                Poll::Pending => unread.bytes = usize::MAX,
            }
        });
    }

    fn on_read(&mut self) {
        self.update(|unread| {
            if unread.is_multiplexed && !unread.is_blocked {
                unread.bytes = 0;
            }
        });
    }

    fn update(&mut self, change: impl FnOnce(&mut Unread)) {
        let mut unread = self.unread.0.lock();
        change(&mut unread);

        let timeout = unread.timeout();
        if std::mem::replace(&mut self.timeout, timeout) != timeout {
            // This only fails on a closed socket, where it does not matter.
            let _ = SockRef::from(self.stream.get_ref()).set_tcp_user_timeout(Some(timeout));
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

    const PAUSE_TIMEOUT: Duration = Duration::from_secs(600);

    /// Returns a socket that has sent a large body, and has then read from its pod.
    async fn after_upload_and_read(unread: &UnreadData) -> (UpstreamSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut pod, _) = listener.accept().await.unwrap();
        let mut socket = UpstreamSocket::new(stream, unread.clone(), ResetHandle::default()).unwrap();

        socket.write_all(b"a short request").await.unwrap();
        assert_eq!(timeout(&socket), ACK_TIMEOUT);

        socket.write_all(&[0; MIN_RECEIVE_WINDOW]).await.unwrap();
        assert_eq!(timeout(&socket), PAUSE_TIMEOUT);

        pod.write_all(b"x").await.unwrap();
        socket.read_u8().await.unwrap();
        (socket, pod)
    }

    fn timeout(socket: &UpstreamSocket) -> Duration {
        SockRef::from(socket.stream.get_ref()).tcp_user_timeout().unwrap().unwrap()
    }

    #[tokio::test]
    async fn http1_pod_may_write_without_reading_until_the_next_request() {
        let unread = UnreadData::sequential();
        unread.begin_exchange(PAUSE_TIMEOUT);

        let (mut socket, _pod) = after_upload_and_read(&unread).await;
        assert_eq!(timeout(&socket), PAUSE_TIMEOUT);

        unread.begin_exchange(PAUSE_TIMEOUT);
        socket.write_all(b"a short request").await.unwrap();
        assert_eq!(timeout(&socket), ACK_TIMEOUT, "the next request must detect a dead node quickly");
    }

    #[tokio::test]
    async fn http2_connection_detects_a_dead_node_quickly_after_an_upload() {
        let unread = UnreadData::multiplexed();
        unread.extend_pause_timeout(PAUSE_TIMEOUT);
        unread.extend_pause_timeout(DEFAULT_PAUSE_TIMEOUT);

        let (socket, _pod) = after_upload_and_read(&unread).await;
        assert_eq!(timeout(&socket), ACK_TIMEOUT);
    }
}

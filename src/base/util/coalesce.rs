//! Write coalescing: a connection that issues one write per runtime tick, however many tasks send on it.
//!
//! HTTP/2 emits frames one by one, and the connection task runs again after each task that sends. Without coalescing,
//! responses that are ready at the same time would each take a system call.

use futures::task::AtomicWaker;
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// Once this much is buffered, further writes wait until it is written.
const MAX_BUFFERED_BYTES: usize = 256 << 10;

/// Buffers up to this capacity are reused.
const MAX_SPARE_CAPACITY: usize = 2 * MAX_BUFFERED_BYTES;

thread_local! {
    /// The buffer left by the last connection that wrote on this thread. Most connections are idle and hold none.
    static SPARE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Buffers writes to `T` and writes them once the currently runnable tasks have run.
///
/// Only for HTTP/2, whose connection task reads every time it runs: the buffer is written from `poll_read`, so a caller
/// that never reads again writes nothing.
pub struct CoalescingIo<T> {
    inner: T,
    buffered: Vec<u8>,
    /// The number of buffered bytes already written.
    written: usize,
    /// A flush was requested and is performed when the tick ends.
    flush_pending: bool,
    tick: Arc<Tick>,
}

/// Ends when the runtime is idle or has run many tasks.
#[derive(Default)]
struct Tick {
    elapsed: AtomicBool,
    connection: AtomicWaker,
}

impl Wake for Tick {
    fn wake(self: Arc<Self>) {
        self.elapsed.store(true, Ordering::Release);
        self.connection.wake();
    }
}

impl Tick {
    fn begin(self: &Arc<Self>, connection: &Waker) {
        self.elapsed.store(false, Ordering::Release);
        self.connection.register(connection);
        // Polling `yield_now` once makes the runtime call the waker after other tasks have run. The waker is this tick,
        // not the task itself.
        let this = Waker::from(self.clone());
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&this));
    }
}

impl<T> CoalescingIo<T> {
    /// Nothing else may write to `inner`.
    pub fn new(inner: T) -> Self {
        Self { inner, buffered: Vec::new(), written: 0, flush_pending: false, tick: Arc::default() }
    }
}

impl<T: AsyncWrite + Unpin> CoalescingIo<T> {
    fn write_buffered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.buffered.get(self.written..).filter(|rest| !rest.is_empty()) {
            let written = ready!(Pin::new(&mut self.inner).poll_write(cx, rest))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += written;
        }

        self.written = 0;
        let mut spare = std::mem::take(&mut self.buffered);
        if (1..=MAX_SPARE_CAPACITY).contains(&spare.capacity()) {
            spare.clear();
            SPARE.set(spare);
        }

        Pin::new(&mut self.inner).poll_flush(cx)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for CoalescingIo<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.flush_pending {
            // Register before checking, because the connection may have moved to another task.
            self.tick.connection.register(cx.waker());
            if self.tick.elapsed.load(Ordering::Acquire)
                && let Poll::Ready(written) = self.write_buffered(cx)
            {
                self.flush_pending = false;
                written?;
            }
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for CoalescingIo<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.buffered.len() >= MAX_BUFFERED_BYTES {
            ready!(self.write_buffered(cx))?;
        }

        if self.buffered.capacity() == 0 {
            self.buffered = SPARE.take();
        }
        for part in parts {
            self.buffered.extend_from_slice(part);
        }

        Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Returns ready immediately; the data is written when the tick ends.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.flush_pending {
            return Poll::Ready(Ok(()));
        }
        if self.buffered.is_empty() {
            return Pin::new(&mut self.inner).poll_flush(cx);
        }
        self.flush_pending = true;
        self.tick.begin(cx.waker());
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_buffered(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl<T: Connected> Connected for CoalescingIo<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.inner.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::task::yield_now;

    /// Records the size of each write.
    struct Counted(DuplexStream, Vec<usize>);

    impl AsyncRead for Counted {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(cx, buffer)
        }
    }

    impl AsyncWrite for Counted {
        fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let written = ready!(Pin::new(&mut self.0).poll_write(cx, bytes))?;
            self.1.push(written);
            Poll::Ready(Ok(written))
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    fn coalescing(capacity: usize) -> (CoalescingIo<Counted>, DuplexStream) {
        let (near, far) = duplex(capacity);
        (CoalescingIo::new(Counted(near, Vec::new())), far)
    }

    async fn send(connection: &mut CoalescingIo<Counted>, text: &[u8]) {
        connection.write_all(text).await.unwrap();
        connection.flush().await.unwrap();
    }

    /// Polls for reading once, as a connection task does each time it runs.
    async fn poll_read_once(connection: &mut CoalescingIo<Counted>) {
        poll_fn(|cx| {
            let read = Pin::new(&mut *connection).poll_read(cx, &mut ReadBuf::new(&mut [0; 8]));
            assert!(read.is_pending());
            Poll::Ready(())
        })
        .await;
    }

    #[tokio::test]
    async fn writes_in_one_tick_are_coalesced() {
        let (mut connection, mut far) = coalescing(64);
        for text in [b"one ", b"two "] {
            send(&mut connection, text).await;
            poll_read_once(&mut connection).await;
        }
        assert!(connection.inner.1.is_empty());

        yield_now().await;
        poll_read_once(&mut connection).await;
        send(&mut connection, b"three").await;
        yield_now().await;
        poll_read_once(&mut connection).await;
        assert_eq!(connection.inner.1, [8, 5]);

        let mut received = [0; 13];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"one two three");
    }

    #[tokio::test]
    async fn buffer_is_written_by_whichever_task_reads() {
        let (mut connection, mut far) = coalescing(64);
        send(&mut connection, b"hello").await;
        // Only the end of the tick wakes this task.
        let reading = tokio::spawn(async move { connection.read(&mut [0; 8]).await });
        let mut received = [0; 5];
        tokio::time::timeout(Duration::from_secs(20), far.read_exact(&mut received)).await.unwrap().unwrap();
        assert_eq!(&received, b"hello");
        drop(far);
        assert_eq!(reading.await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn slow_receiver_gets_everything_and_buffer_is_bounded() {
        let (mut connection, mut far) = coalescing(1000);
        let sent: Vec<u8> = (0..3 * MAX_BUFFERED_BYTES).map(|n| u8::try_from(n % 251).unwrap()).collect();

        let mut peak = 0;
        let sender = async {
            for part in sent.chunks(700) {
                send(&mut connection, part).await;
                peak = peak.max(connection.buffered.len());
            }
            connection.shutdown().await.unwrap();
        };

        let mut received = Vec::new();
        let (read, ()) = tokio::join!(far.read_to_end(&mut received), sender);

        assert_eq!(read.unwrap(), sent.len());
        assert!(received == sent);
        assert!((MAX_BUFFERED_BYTES..MAX_BUFFERED_BYTES + 700).contains(&peak), "{peak} bytes buffered");
    }
}

//! A stream that its owner can revoke while another task reads it.

use crate::peers::BoxedStream;
use futures::StreamExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// Dropping this drops the inner stream and ends it for the reader.
///
/// A transport reads Raft's requests in its own task. A stream that outlived its responses could keep that task, and the
/// lock on Raft's log reader, which the next stream to the same peer needs.
pub(crate) struct RevocableStream<T>(Arc<Mutex<Option<Inner<T>>>>);

struct Inner<T> {
    stream: BoxedStream<T>,
    waker: Waker,
}

impl<T: 'static> RevocableStream<T> {
    /// Returns the owner's handle and the reader's stream.
    pub(crate) fn new(stream: BoxedStream<T>) -> (Self, BoxedStream<T>) {
        let shared = Arc::new(Mutex::new(Some(Inner { stream, waker: Waker::noop().clone() })));
        let handle = Self(shared.clone());
        let reader = futures::stream::poll_fn(move |context| match &mut *shared.lock() {
            Some(inner) => {
                inner.waker.clone_from(context.waker());
                inner.stream.poll_next_unpin(context)
            }
            None => Poll::Ready(None),
        });
        (handle, Box::pin(reader))
    }
}

impl<T> Drop for RevocableStream<T> {
    fn drop(&mut self) {
        let inner = self.0.lock().take();
        if let Some(inner) = inner {
            inner.waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::channel::mpsc::unbounded;

    #[test]
    fn drop_revokes_stream() {
        let (sender, receiver) = unbounded();
        let (handle, mut reader) = RevocableStream::new(Box::pin(receiver));
        sender.unbounded_send(1).unwrap();
        sender.unbounded_send(2).unwrap();
        assert_eq!(reader.next().now_or_never(), Some(Some(1)));
        drop(handle);
        assert!(sender.is_closed());
        assert_eq!(reader.next().now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn drop_wakes_waiting_reader() {
        let (handle, mut reader) = RevocableStream::<()>::new(Box::pin(futures::stream::pending()));
        let (waits, waiting) = tokio::sync::oneshot::channel();
        let task = tokio::spawn(async move {
            waits.send(()).unwrap();
            reader.next().await
        });
        waiting.await.unwrap();
        drop(handle);
        assert_eq!(task.await.unwrap(), None);
    }
}

//! A bounded queue that never blocks the sender: items that do not fit are dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const MAX_ITEMS: usize = 10_000;
/// Limit on the total size of queued events. A single event may exceed it.
const MAX_BYTES: usize = 64 << 20;

pub(super) enum Message<T> {
    Item(T),
    /// Asks the receiver to write everything before this message and then acknowledge.
    Flush(oneshot::Sender<()>),
}

/// The sending half.
pub(super) struct Queue<T> {
    sender: mpsc::Sender<(Message<T>, usize)>,
    queued_bytes: Arc<AtomicUsize>,
}

/// The receiving half.
pub(super) struct QueueReceiver<T> {
    receiver: mpsc::Receiver<(Message<T>, usize)>,
    queued_bytes: Arc<AtomicUsize>,
}

pub(super) fn queue<T>() -> (Queue<T>, QueueReceiver<T>) {
    let (sender, receiver) = mpsc::channel(MAX_ITEMS);
    let queued_bytes = Arc::<AtomicUsize>::default();
    (Queue { sender, queued_bytes: queued_bytes.clone() }, QueueReceiver { receiver, queued_bytes })
}

impl<T> Queue<T> {
    /// Queues an item of the given size. Returns `false` if it was dropped.
    pub(super) fn push(&self, item: T, bytes: usize) -> bool {
        let before = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = before == 0 || before.saturating_add(bytes) <= MAX_BYTES;
        let pushed = fits && self.sender.try_send((Message::Item(item), bytes)).is_ok();
        if !pushed {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        pushed
    }

    /// Waits until all queued items are written, up to `limit`.
    pub(super) async fn flush(&self, limit: Duration) {
        let flushed = async {
            let (done, written) = oneshot::channel();
            if self.sender.send((Message::Flush(done), 0)).await.is_ok() {
                let _ = written.await;
            }
        };
        let _ = timeout(limit, flushed).await;
    }
}

impl<T> QueueReceiver<T> {
    fn release(&self, (message, bytes): (Message<T>, usize)) -> Message<T> {
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        message
    }

    /// Blocks the thread until the next message; `None` once the queue is closed.
    pub(super) fn blocking_recv(&mut self) -> Option<Message<T>> {
        self.receiver.blocking_recv().map(|next| self.release(next))
    }

    pub(super) fn try_recv(&mut self) -> Option<Message<T>> {
        self.receiver.try_recv().ok().map(|next| self.release(next))
    }

    /// Waits for the next message; `None` once the queue is closed.
    pub(super) async fn recv(&mut self) -> Option<Message<T>> {
        self.receiver.recv().await.map(|next| self.release(next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_items_when_full_without_blocking() {
        let (queue, mut receiver) = queue();
        assert!(queue.push(0, 2 * MAX_BYTES), "a single item always fits");
        assert!(!queue.push(1, 1));
        assert!(matches!(receiver.blocking_recv(), Some(Message::Item(0))));
        let pushed = (0..MAX_ITEMS + 10).filter(|item| queue.push(*item, 1)).count();
        assert_eq!(pushed, MAX_ITEMS);
        assert!(receiver.try_recv().is_some() && queue.push(2, MAX_BYTES - MAX_ITEMS) && !queue.push(3, 1));
        drop(queue);
        assert_eq!(std::iter::from_fn(|| receiver.blocking_recv()).count(), MAX_ITEMS);
    }

    #[tokio::test(start_paused = true)]
    async fn flush_times_out() {
        let (queue, _receiver) = queue::<u8>();
        queue.flush(Duration::from_secs(5)).await;
    }
}

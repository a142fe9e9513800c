//! Fair scheduling of long responses: they are produced chunk by chunk, and all wait in one queue before each chunk.
//!
//! If each only yielded, fifty lists would be fifty runnable tasks. A Tokio worker polls its sockets only after running
//! them all, so a short request would wait behind all of them at each of its steps.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// Process-wide, like the CPUs that it shares out. Half of them are left to short requests.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    Semaphore::new((cpus / 2).max(1))
});

/// Waits until the next chunk of a long response may be produced.
pub(super) async fn wait_for_turn() {
    wait_in(&PERMITS).await;
}

/// Queues in a separate task: a response whose client stops reading is not polled, and would hold its permit forever.
async fn wait_in(permits: &'static Semaphore) {
    let waiter = tokio::spawn(async {
        let _permit = permits.acquire().await;
        yield_now().await;
    });
    // Fails only when the runtime shuts down.
    let _ = waiter.await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn short_request_waits_for_few_chunks_despite_many_lists() {
        static QUEUE: Semaphore = Semaphore::const_new(1);
        let chunks = Arc::<AtomicUsize>::default();
        for _ in 0..50 {
            let chunks = chunks.clone();
            tokio::spawn(async move {
                loop {
                    wait_in(&QUEUE).await;
                    chunks.fetch_add(1, Relaxed);
                }
            });
        }
        while chunks.load(Relaxed) < 100 {
            yield_now().await;
        }
        let short = tokio::spawn(async move {
            let before = chunks.load(Relaxed);
            for _ in 0..5 {
                yield_now().await;
            }
            chunks.load(Relaxed) - before
        });
        let between = short.await.unwrap();
        assert!(between <= 10, "{between} chunks were produced during the short request's five steps");
    }

    #[tokio::test]
    async fn unread_response_does_not_block_others() {
        static QUEUE: Semaphore = Semaphore::const_new(1);
        let mut unread = Box::pin(wait_in(&QUEUE));
        assert!(unread.as_mut().now_or_never().is_none());
        assert!(tokio::time::timeout(std::time::Duration::from_secs(30), wait_in(&QUEUE)).await.is_ok());
    }
}

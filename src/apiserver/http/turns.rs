//! Long answers are made piece by piece, and all of them wait in one queue for each piece.
//!
//! If each only yielded, fifty lists would be fifty tasks that can run: a worker looks at its sockets only when it has been through
//! them, and a short request waits behind all of them at each of its steps.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// One for the process, as its processors are. Half of them are left to short requests.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    Semaphore::new((processors / 2).max(1))
});

/// Returns when the next piece of a long answer may be made.
pub(super) async fn turn() {
    wait_in(&TURNS).await;
}

/// A task of its own stands in the queue: an answer whose client stops reading is not polled, and would keep its turn for ever.
async fn wait_in(turns: &'static Semaphore) {
    let standing = tokio::spawn(async {
        let _turn = turns.acquire().await;
        yield_now().await;
    });
    // It fails only when the runtime ends.
    let _ = standing.await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use futures::FutureExt as _;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn a_short_request_waits_for_few_pieces_however_many_lists_there_are() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let pieces = Arc::<AtomicUsize>::default();
        for _ in 0..50 {
            let pieces = pieces.clone();
            tokio::spawn(async move {
                loop {
                    wait_in(&ONE).await;
                    pieces.fetch_add(1, Relaxed);
                }
            });
        }
        while pieces.load(Relaxed) < 100 {
            yield_now().await;
        }
        let short = tokio::spawn(async move {
            let before = pieces.load(Relaxed);
            for _ in 0..5 {
                yield_now().await;
            }
            pieces.load(Relaxed) - before
        });
        let between = short.await.unwrap();
        assert!(between <= 10, "{between} pieces were made during its five steps");
    }

    #[tokio::test]
    async fn an_answer_that_nobody_reads_holds_up_no_other() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let mut unread = Box::pin(wait_in(&ONE));
        assert!(unread.as_mut().now_or_never().is_none());
        assert!(tokio::time::timeout(std::time::Duration::from_secs(30), wait_in(&ONE)).await.is_ok());
    }
}

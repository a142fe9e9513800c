//! Fair scheduling of long responses: they are produced chunk by chunk, and all wait in one queue between chunks.
//!
//! If each only yielded, fifty lists would be fifty runnable tasks. A Tokio worker polls its sockets only after running
//! them all, so a short request would wait behind all of them at each of its steps.
//!
//! With few CPUs, even one long response competes with the threads that a read passes through. So the queue also pauses
//! while an object is being read.
//!
//! On a saturated runtime, one yield lasts for dozens of other tasks. One chunk per turn would then starve a list, so a
//! turn's time slice grows with the duration of its yield.

use parking_lot::Mutex;
use raftsman_util::task;
use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::Instant;

/// With more CPUs than this, reads find a free one and the queue never pauses.
const MAX_CPUS_FOR_PAUSES: usize = 4;
/// The duration of a pause: long enough for a read and its response.
const READ_PRIORITY_DELAY: Duration = Duration::from_millis(1);
/// The minimum time between pauses, so that constant reads cannot starve long responses.
const MIN_RUN_TIME: Duration = Duration::from_micros(500);
/// Limits how long a response holds a worker, however long it has waited.
const MAX_TIME_SLICE: Duration = Duration::from_millis(25);

/// Process-wide, like the CPUs that it shares out.
static QUEUE: LazyLock<ChunkQueue> =
    LazyLock::new(|| ChunkQueue::new(std::thread::available_parallelism().map_or(1, NonZeroUsize::get)));

struct ChunkQueue {
    /// Half of the CPUs are left to short requests.
    permits: Semaphore,
    may_pause: bool,
    reads: AtomicUsize,
    resumed_at: Mutex<Option<Instant>>,
}

/// Counts a read of one object as in progress until it is dropped.
pub(super) struct ReadGuard(&'static ChunkQueue);

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.0.reads.fetch_sub(1, Relaxed);
    }
}

/// Gives a read of one object precedence over long responses.
pub(super) fn prioritize_read() -> ReadGuard {
    QUEUE.prioritize_read()
}

/// Schedules the chunks of one long response.
pub(super) struct Throttle {
    queue: &'static ChunkQueue,
    /// `None` before the first chunk.
    slice_end: Option<Instant>,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self { queue: &QUEUE, slice_end: None }
    }

    /// Waits until the next chunk may be produced. The first chunk does not wait.
    pub(super) async fn ready(&mut self) {
        let slice = match self.slice_end {
            None => Duration::ZERO,
            Some(end) if Instant::now() < end => return,
            Some(_) => self.queue.wait().await,
        };
        self.slice_end = Some(Instant::now() + slice);
    }
}

impl ChunkQueue {
    fn new(cpus: usize) -> Self {
        Self {
            permits: Semaphore::new((cpus / 2).max(1)),
            may_pause: cpus <= MAX_CPUS_FOR_PAUSES,
            reads: AtomicUsize::new(0),
            resumed_at: Mutex::new(None),
        }
    }

    fn prioritize_read(&'static self) -> ReadGuard {
        self.reads.fetch_add(1, Relaxed);
        ReadGuard(self)
    }

    fn should_pause(&self) -> bool {
        self.may_pause
            && self.reads.load(Relaxed) > 0
            && self.resumed_at.lock().is_none_or(|resumed_at| resumed_at.elapsed() >= MIN_RUN_TIME)
    }

    /// Waits for a turn and returns its time slice. The wait for a permit does not count, and the yield only by half
    /// because it may include another response's slice: otherwise lists would extend each other's slices.
    ///
    /// Queues in a separate task: a response whose client stops reading is not polled, and would hold its permit
    /// forever.
    async fn wait(&'static self) -> Duration {
        let waiter = task::spawn(async move {
            let _permit = self.permits.acquire().await;
            let yielded_at = Instant::now();
            yield_now().await;
            let slice = (yielded_at.elapsed() / 2).min(MAX_TIME_SLICE);

            if self.should_pause() {
                tokio::time::sleep(READ_PRIORITY_DELAY).await;
                *self.resumed_at.lock() = Some(Instant::now());
            }
            slice
        });

        // Fails only when the runtime shuts down.
        waiter.await.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::Arc;

    const CHUNK_TIME: Duration = Duration::from_millis(1);

    fn queue() -> &'static ChunkQueue {
        Box::leak(Box::new(ChunkQueue::new(2)))
    }

    /// Advances the paused clock without yielding, as a computation would.
    fn work(duration: Duration) {
        let _ = tokio::time::advance(duration).now_or_never();
    }

    #[tokio::test(start_paused = true)]
    async fn read_pauses_long_responses_but_cannot_starve_them() {
        let queue = queue();
        let pauses = async || {
            let start = Instant::now();
            queue.wait().await;
            !start.elapsed().is_zero()
        };

        assert!(!pauses().await);

        let read = queue.prioritize_read();
        assert!(pauses().await && !pauses().await);
        tokio::time::advance(MIN_RUN_TIME).await;
        assert!(pauses().await);

        drop(read);
        tokio::time::advance(MIN_RUN_TIME).await;
        assert!(!pauses().await);
    }

    #[tokio::test(start_paused = true)]
    async fn short_request_waits_for_few_chunks_despite_many_lists() {
        let queue = queue();
        let chunks = Arc::<AtomicUsize>::default();
        for _ in 0..50 {
            let chunks = chunks.clone();
            tokio::spawn(async move {
                let mut throttle = Throttle { queue, slice_end: None };
                loop {
                    throttle.ready().await;
                    work(CHUNK_TIME);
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

    /// The number of chunks that a response produces in a turn before which another task ran for `load`.
    async fn chunks_per_turn(load: Duration) -> usize {
        let mut throttle = Throttle { queue: queue(), slice_end: None };
        throttle.ready().await;
        // Tasks start in the order of their spawning, so the load runs during the waiter's yield.
        futures::future::join(throttle.ready(), async { tokio::spawn(async move { work(load) }).await.unwrap() }).await;

        let mut chunks = 1;
        loop {
            work(CHUNK_TIME);
            if throttle.ready().now_or_never().is_none() {
                return chunks;
            }
            chunks += 1;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_slice_grows_with_the_load_up_to_a_limit() {
        assert_eq!(chunks_per_turn(Duration::ZERO).await, 1);
        assert_eq!(chunks_per_turn(Duration::from_millis(10)).await, 5);
        assert_eq!(chunks_per_turn(Duration::from_secs(10)).await, 25);
    }

    #[tokio::test]
    async fn unread_response_does_not_block_others() {
        let queue = queue();
        let mut unread = Box::pin(queue.wait());
        assert!(unread.as_mut().now_or_never().is_none());
        assert!(tokio::time::timeout(Duration::from_secs(30), queue.wait()).await.is_ok());
    }
}

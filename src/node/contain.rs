//! A panic ends the piece of work that it happened in, and nothing beside it: it is caught there, logged and counted, and the
//! work begins again after a while.

use futures::FutureExt;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Panics since this process began.
static COUNT: AtomicU64 = AtomicU64::new(0);

/// Work that went well for so long begins again at once when it panics.
const WELL: Duration = Duration::from_secs(600);

/// What a panic said.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("internal error: {0}")]
pub struct Panicked(String);

impl Panicked {
    /// From what was caught; counts it.
    pub fn new(payload: &(dyn Any + Send)) -> Self {
        let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
        COUNT.fetch_add(1, Ordering::Relaxed);
        Self(text.unwrap_or_else(|| "a panic without words".to_owned()))
    }

    /// Writes it to the log: of which pod (empty: of none) and what was being done.
    pub fn log(self, pod: &str, doing: &str) -> Self {
        let panics = COUNT.load(Ordering::Relaxed);
        tracing::error!(
            pod,
            doing,
            panic = self.0,
            panics,
            "internal error: this piece of work ended, all others go on"
        );
        self
    }
}

/// Work whose panic ends nothing else. What it has changed by then stays as it is: whoever goes on must not rely on it.
///
/// # Errors
/// It has panicked.
pub async fn caught<T>(work: impl Future<Output = T>) -> Result<T, Panicked> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|payload| Panicked::new(&*payload))
}

/// The same for work that does not wait.
///
/// # Errors
/// It has panicked.
pub fn caught_now<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| Panicked::new(&*payload))
}

/// Work that blocks, on a thread of its own.
///
/// # Errors
/// It has panicked.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Panicked> {
    match tokio::task::spawn_blocking(move || caught_now(work)).await {
        Ok(done) => done,
        // Only a runtime that shuts down cancels it.
        Err(error) => Err(Panicked(error.to_string())),
    }
}

/// Does work for a pod (empty: for none) to its end. When it panics it begins again, a little later each time.
pub async fn keep<F: Future<Output = ()>>(pod: String, doing: &'static str, mut begin: impl FnMut() -> F) {
    let mut again = Again::new();
    while let Err(panic) = caught(begin()).await {
        panic.log(&pod, doing);
        again.pause().await;
    }
}

/// How long work that panicked waits before it begins again: half a second first, twice as long each time, 30 s at most.
pub struct Again {
    failures: u32,
    since: Instant,
}

impl Again {
    /// It begins now.
    pub fn new() -> Self {
        Self { failures: 0, since: Instant::now() }
    }

    /// Waits until it is due again.
    pub async fn pause(&mut self) {
        self.failures = if self.since.elapsed() >= WELL { 1 } else { self.failures.saturating_add(1) };
        tokio::time::sleep(crate::plan::retry_delay(self.failures)).await;
        self.since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::panic, reason = "it is what is tested")]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_panic_is_an_error_of_its_own_work() {
        assert_eq!(caught(async { 1 }).await, Ok(1));
        assert_eq!(caught(async { panic!("no {}", "way") }).await, Err::<(), _>(Panicked("no way".to_owned())));
        assert_eq!(caught_now(|| panic!("plain")), Err::<(), _>(Panicked("plain".to_owned())));
        let told = blocking(|| -> u8 { panic!("on a thread") }).await.map_err(|panic| panic.to_string());
        assert_eq!(told, Err("internal error: on a thread".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_panics_is_done_in_the_end() {
        let mut times = 0;
        let work = || {
            times += 1;
            let fails = times < 3;
            async move { assert!(!fails, "as the test wants it") }
        };
        keep(String::new(), "a test", work).await;
        assert_eq!(times, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn it_begins_again_later_each_time() {
        let mut again = Again::new();
        let mut pause = async |after: Duration| {
            tokio::time::advance(after).await;
            let begun = Instant::now();
            again.pause().await;
            begun.elapsed().as_millis()
        };
        for expected in [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000] {
            assert_eq!(pause(Duration::ZERO).await, expected);
        }
        assert_eq!(pause(WELL).await, 500, "what went well for long is no repeated failure");
    }
}

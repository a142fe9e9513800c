//! Panic isolation: a panic ends only the task in which it occurs. It is caught, logged and counted, and the task
//! restarts with backoff.

use futures::FutureExt;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Number of panics since the process started.
static PANIC_COUNT: AtomicU64 = AtomicU64::new(0);

/// The backoff resets after a task has run for this long.
const BACKOFF_RESET_PERIOD: Duration = Duration::from_secs(600);

/// A caught panic's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("internal error: {0}")]
pub struct Panicked(String);

impl Panicked {
    /// Extracts the message from a panic payload, and counts the panic.
    pub fn new(payload: &(dyn Any + Send)) -> Self {
        let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
        PANIC_COUNT.fetch_add(1, Ordering::Relaxed);
        Self(text.unwrap_or_else(|| "panic without a message".to_owned()))
    }

    /// Logs the panic with the pod (empty for none) and the activity that it interrupted.
    pub fn log(self, pod: &str, activity: &str) -> Self {
        let panics = PANIC_COUNT.load(Ordering::Relaxed);
        tracing::error!(pod, activity, panic = self.0, panics, "internal error: a task panicked; other tasks continue");
        self
    }
}

/// Runs a future and catches its panic. Changes made before the panic remain, so the caller must not rely on that state
/// being consistent.
///
/// # Errors
/// The future panicked.
pub async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T, Panicked> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|payload| Panicked::new(&*payload))
}

/// Like [`catch_panic`], for synchronous work.
///
/// # Errors
/// The closure panicked.
pub fn catch_panic_sync<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| Panicked::new(&*payload))
}

/// Runs blocking work on its own thread and catches its panic.
///
/// # Errors
/// The closure panicked.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Panicked> {
    match tokio::task::spawn_blocking(move || catch_panic_sync(work)).await {
        Ok(result) => result,
        // The task is cancelled only when the runtime shuts down.
        Err(error) => Err(Panicked(error.to_string())),
    }
}

/// Runs a task for a pod (empty for none) to completion, restarting it with backoff after each panic.
pub async fn restart_on_panic<F: Future<Output = ()>>(
    pod: String,
    activity: &'static str,
    mut make_task: impl FnMut() -> F,
) {
    let mut backoff = Backoff::new();
    while let Err(panic) = catch_panic(make_task()).await {
        panic.log(&pod, activity);
        backoff.wait().await;
    }
}

/// Exponential backoff for restarting a task: 0.5 s at first, doubling up to 30 s.
pub struct Backoff {
    failures: u32,
    started_at: Instant,
}

impl Backoff {
    pub fn new() -> Self {
        Self { failures: 0, started_at: Instant::now() }
    }

    /// Records a failure and sleeps for the next delay.
    pub async fn wait(&mut self) {
        self.failures =
            if self.started_at.elapsed() >= BACKOFF_RESET_PERIOD { 1 } else { self.failures.saturating_add(1) };
        tokio::time::sleep(crate::plan::retry_delay(self.failures)).await;
        self.started_at = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn converts_panic_into_error() {
        assert_eq!(catch_panic(async { 1 }).await, Ok(1));
        assert_eq!(catch_panic(async { panic!("no {}", "way") }).await, Err::<(), _>(Panicked("no way".to_owned())));
        assert_eq!(catch_panic_sync(|| panic!("plain")), Err::<(), _>(Panicked("plain".to_owned())));
        let result = run_blocking(|| -> u8 { panic!("on a thread") }).await.map_err(|panic| panic.to_string());
        assert_eq!(result, Err("internal error: on a thread".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn restarts_task_until_it_completes() {
        let mut attempts = 0;
        let work = || {
            attempts += 1;
            let fails = attempts < 3;
            async move { assert!(!fails, "as the test wants it") }
        };
        restart_on_panic(String::new(), "a test", work).await;
        assert_eq!(attempts, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_and_resets() {
        let mut backoff = Backoff::new();
        let mut measure_delay = async |after: Duration| {
            tokio::time::advance(after).await;
            let start = Instant::now();
            backoff.wait().await;
            start.elapsed().as_millis()
        };
        for expected in [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000] {
            assert_eq!(measure_delay(Duration::ZERO).await, expected);
        }
        assert_eq!(measure_delay(BACKOFF_RESET_PERIOD).await, 500, "a long successful run resets the backoff");
    }
}

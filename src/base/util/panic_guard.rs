//! Panic guards: a panic aborts only the work item in which it occurs. It is logged and counted, and the caller retries
//! later. Changes made before the panic remain, so the caller must not rely on that state being consistent.
//!
//! The `try_` functions return the panic instead of recording it, for callers that pass its message on.

use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(100);
/// A task that has run for longer than this also resets its backoff.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

static COUNTS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// A caught panic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("internal error: {0}")]
pub struct Panicked(String);

impl Panicked {
    pub fn from_payload(payload: &(dyn Any + Send)) -> Self {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Self(text.unwrap_or("no message").to_owned())
    }

    pub fn message(&self) -> &str {
        &self.0
    }

    /// Logs the panic and counts it under `component`, which becomes a metric label and so must not name an object.
    pub fn record(self, component: &str, context: impl Display) -> Self {
        tracing::error!(component, %context, panic = self.message(), "recovered from a panic");
        *COUNTS.lock().entry(component.to_owned()).or_default() += 1;
        self
    }
}

pub fn try_catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| Panicked::from_payload(&*payload))
}

// Not an `async fn`, whose future would hold `work` twice.
pub fn try_catch_async<T>(work: impl Future<Output = T>) -> impl Future<Output = Result<T, Panicked>> {
    AssertUnwindSafe(work).catch_unwind().map(|result| result.map_err(|payload| Panicked::from_payload(&*payload)))
}

/// A panic is the last item of the stream.
pub fn try_catch_stream<T>(items: impl Stream<Item = T>) -> impl Stream<Item = Result<T, Panicked>> {
    AssertUnwindSafe(items).catch_unwind().map(|item| item.map_err(|payload| Panicked::from_payload(&*payload)))
}

/// Runs `work` on a blocking thread, in the caller's tracing span.
pub async fn try_catch_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Panicked> {
    let span = tracing::Span::current();
    match tokio::task::spawn_blocking(move || span.in_scope(|| try_catch(work))).await {
        Ok(result) => result,
        // The task is cancelled only when the runtime shuts down.
        Err(error) => Err(Panicked(error.to_string())),
    }
}

/// Runs `work`. `None`: it panicked, and the panic was recorded.
pub fn catch<T>(component: &str, context: impl Display, work: impl FnOnce() -> T) -> Option<T> {
    try_catch(work).map_err(|panic| panic.record(component, context)).ok()
}

/// [`catch`] for a future.
pub async fn catch_async<T>(component: &str, context: impl Display, work: impl Future<Output = T>) -> Option<T> {
    try_catch_async(work).await.map_err(|panic| panic.record(component, context)).ok()
}

/// Runs a task to completion, restarting it with [`Backoff`] when it panics.
pub async fn restart_on_panic<T, F: Future<Output = T>>(component: &str, mut start_task: impl FnMut() -> F) -> T {
    let mut backoff = Backoff::default();
    loop {
        if let Some(output) = catch_async(component, "restarting the task", async { start_task().await }).await {
            return output;
        }
        backoff.wait().await;
    }
}

/// Delays between restarts of a task: 100 ms at first, doubling up to 30 s.
#[derive(Debug)]
pub struct Backoff {
    delay: Duration,
    started_at: Instant,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { delay: INITIAL_RESTART_DELAY, started_at: Instant::now() }
    }
}

impl Backoff {
    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        if self.started_at.elapsed() > MAX_RESTART_DELAY {
            self.delay = INITIAL_RESTART_DELAY;
        }
        sleep(self.delay).await;
        self.delay = (self.delay * 2).min(MAX_RESTART_DELAY);
        self.started_at = Instant::now();
    }
}

/// The number of panics in this process, by component.
pub fn counts() -> BTreeMap<String, u64> {
    COUNTS.lock().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn converts_panic_into_error() {
        let panicked = |message: &str| Err::<u8, _>(Panicked(message.to_owned()));
        let formatted = |number: u8| -> u8 { panic!("number {number}") };
        assert_eq!(try_catch_async(async { 1 }).await, Ok(1));
        assert_eq!(try_catch_async(async { formatted(2) }).await, panicked("number 2"));
        assert_eq!(try_catch(|| -> u8 { panic!("plain") }), panicked("plain"));
        let error = try_catch_blocking(|| -> u8 { panic!("on a thread") }).await.unwrap_err();
        assert_eq!(error.to_string(), "internal error: on a thread");
        let items = futures::stream::iter([1, 2, 3]).map(|number| if number == 2 { formatted(number) } else { number });
        assert_eq!(try_catch_stream(items).collect::<Vec<_>>().await, [Ok(1), panicked("number 2")]);
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_and_resets() {
        let mut backoff = Backoff::default();
        let mut measure_delay = async |after: Duration| {
            tokio::time::advance(after).await;
            let start = Instant::now();
            backoff.wait().await;
            start.elapsed().as_millis()
        };
        for expected in [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000] {
            assert_eq!(measure_delay(Duration::ZERO).await, expected);
        }
        assert_eq!(measure_delay(MAX_RESTART_DELAY * 2).await, 100, "a long successful run resets the backoff");
    }

    #[tokio::test(start_paused = true)]
    async fn panicking_task_is_restarted_with_backoff() {
        let started = Instant::now();
        let mut times = Vec::new();
        let output = restart_on_panic("a task that panics", || {
            times.push(started.elapsed().as_millis());
            let last = times.len() == 4;
            async move { if last { "done" } else { panic!("deliberate test panic") } }
        });
        assert_eq!(output.await, "done");
        assert_eq!(times, [0, 100, 300, 700]);
        assert_eq!(counts()["a task that panics"], 3);
    }
}

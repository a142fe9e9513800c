//! Panic guards: a panic aborts only the work item in which it occurs. It is logged and counted, and the caller retries
//! later.

use futures::FutureExt as _;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Delay before restarting a task after its first panic; doubles with each further panic.
const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(100);
/// A task that has run for longer than this also resets its backoff.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

static COUNTS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// Runs `work`. `None`: it panicked, and may have left its state partly updated.
pub fn catch<T>(component: &str, context: impl Display, work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| record(component, context, &*panic)).ok()
}

/// [`catch`] for a future.
pub async fn catch_async<T>(component: &str, context: impl Display, work: impl Future<Output = T>) -> Option<T> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|panic| record(component, context, &*panic)).ok()
}

/// Runs a task to completion, restarting it with exponential backoff when it panics.
pub async fn restart_on_panic<T, F: Future<Output = T>>(component: &str, mut start_task: impl FnMut() -> F) -> T {
    let mut delay = INITIAL_RESTART_DELAY;
    loop {
        let started = Instant::now();
        if let Some(output) = catch_async(component, "restarting the task", async { start_task().await }).await {
            return output;
        }
        if started.elapsed() > MAX_RESTART_DELAY {
            delay = INITIAL_RESTART_DELAY;
        }
        sleep(delay).await;
        delay = (delay * 2).min(MAX_RESTART_DELAY);
    }
}

/// Logs and counts a panic that was caught elsewhere.
pub fn record(component: &str, context: impl Display, panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    tracing::error!(component, %context, panic = text.unwrap_or("(no message)"), "recovered from a panic");
    *COUNTS.lock().entry(component.to_owned()).or_default() += 1;
}

/// The number of panics in this process, by component.
pub fn counts() -> BTreeMap<String, u64> {
    COUNTS.lock().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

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

//! Caches a measurement that may be slow or hang, such as that of a volume whose server is down.

use parking_lot::Mutex;
use raftsman_util::task;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};

/// How long a result is reused.
const RESULT_TTL: Duration = Duration::from_secs(60);
/// How long after its start requests wait for a measurement.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// A measurement that runs for longer has no result, rather than the previous one.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// At most one measurement runs at a time, so one that hangs occupies one thread however often it is requested.
pub(super) struct Measurement<T> {
    latest: Mutex<Option<Run<T>>>,
}

#[derive(Clone)]
struct Run<T> {
    started: Instant,
    /// `None` until the measurement has finished.
    result: watch::Receiver<Option<Option<T>>>,
    previous: Option<T>,
}

impl<T> Default for Measurement<T> {
    fn default() -> Self {
        Self { latest: Mutex::new(None) }
    }
}

impl<T: Clone + Send + Sync + 'static> Measurement<T> {
    /// The recent result. Spawns `measure` if there is none and no measurement is running.
    pub async fn get(&self, measure: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
        let Run { started, mut result, previous } = self.current_run(measure);
        let _ = timeout_at(started + WAIT_TIMEOUT, result.wait_for(Option::is_some)).await;
        let finished = result.borrow().clone();
        finished.unwrap_or_else(|| previous.filter(|_| started.elapsed() < STALL_TIMEOUT))
    }

    fn current_run(&self, measure: impl Future<Output = Option<T>> + Send + 'static) -> Run<T> {
        let mut latest = self.latest.lock();
        let finished = latest.as_ref().and_then(|run| run.result.borrow().clone());
        if let Some(run) = latest.as_ref().filter(|run| finished.is_none() || run.started.elapsed() < RESULT_TTL) {
            return run.clone();
        }
        let (sender, result) = watch::channel(None);
        task::spawn(async move {
            let measured = measure.await;
            sender.send_replace(Some(measured));
        });
        latest.insert(Run { started: Instant::now(), result, previous: finished.flatten() }).clone()
    }
}

/// Runs work that may block forever. On a thread of Tokio's pool it would starve the agent's other blocking calls, and
/// prevent its exit. `None` if the thread cannot be started, or panics.
pub(super) async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().name("measure-volume".to_owned()).spawn(move || drop(sender.send(work()))).ok()?;
    receiver.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn reuses_a_result_and_never_repeats_a_hung_measurement() {
        let measurement = Measurement::<u32>::default();
        assert_eq!(measurement.get(ready(Some(1))).await, Some(1));
        assert_eq!(measurement.get(ready(Some(2))).await, Some(1));
        advance(RESULT_TTL).await;
        assert_eq!(measurement.get(ready(Some(3))).await, Some(3));
        advance(RESULT_TTL).await;
        assert_eq!(measurement.get(pending()).await, Some(3), "the previous result stands in");
        advance(STALL_TIMEOUT).await;
        assert_eq!(measurement.get(ready(Some(4))).await, None);
    }
}

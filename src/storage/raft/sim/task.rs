//! Runs a simulation, and spawns tasks that belong to no member.

use crate::rt::{Executor, JoinHandle, Stuck, spawn_global, true_time};
use std::future::Future;
use std::time::Duration;

/// Runs a simulation until this future completes, then cancels all other tasks.
///
/// # Errors
///
/// The simulation deadlocks or livelocks.
pub fn run<T>(seed: u64, simulation: impl Future<Output = T>) -> Result<T, Stuck> {
    Executor::new(seed).run(simulation)
}

/// True time since the simulation began; zero outside of one.
pub fn elapsed() -> Duration {
    crate::rt::current_executor().map_or(Duration::ZERO, |simulation| simulation.elapsed())
}

/// Sleeps in true time.
pub async fn sleep(duration: Duration) {
    true_time::sleep(duration).await;
}

/// Runs a future with a timeout in true time.
pub async fn timeout<F: Future>(duration: Duration, future: F) -> Option<F::Output> {
    true_time::timeout(duration, future).await.ok()
}

/// A task that belongs to no member.
pub struct Task<T>(JoinHandle<T>);

impl<T> Task<T> {
    /// Waits for the task; `None` if it was aborted.
    pub async fn join(self) -> Option<T> {
        self.0.await.ok()
    }
}

/// Spawns a task. Dropping the handle detaches it.
pub fn spawn<F>(future: F) -> Task<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    Task(spawn_global(future))
}

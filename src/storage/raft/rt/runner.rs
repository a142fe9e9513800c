//! Spawns a member's tasks, threads and blocking calls.

use super::context::{Context, current};
use super::executor::current_executor;
use super::join::{JoinHandle, start};
use super::scoped::Scoped;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Boxed, so that the spawn code is instantiated per result type rather than per future; there are ten times as many
/// futures.
type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The Tokio runtime of a real member.
pub trait TaskThread: Send + Sync {
    fn handle(&self) -> &tokio::runtime::Handle;

    /// Returns a function that cancels all tasks and blocks until they have stopped.
    fn stop(&self) -> Box<dyn FnOnce() + Send>;
}

/// A runtime that others use too, and that only its owner stops.
impl TaskThread for tokio::runtime::Handle {
    fn handle(&self) -> &Self {
        self
    }

    fn stop(&self) -> Box<dyn FnOnce() + Send> {
        Box::new(|| {})
    }
}

/// Where a member's tasks run.
pub enum Runner {
    /// A real member: its runtime, and dedicated threads for blocking work.
    Threads(Box<dyn TaskThread>),
    /// A simulation, in which everything is a task.
    Simulated(Arc<Context>),
}

impl Runner {
    /// The runner of the calling task.
    pub fn current() -> Self {
        current().map_or_else(|| Self::Threads(Box::new(tokio::runtime::Handle::current())), Self::Simulated)
    }

    /// The Raft thread's runtime; a simulation has none.
    pub fn handle(&self) -> Option<tokio::runtime::Handle> {
        match self {
            Self::Threads(thread) => Some(thread.handle().clone()),
            Self::Simulated(_) => None,
        }
    }

    /// Spawns a task of this member.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let task: Task<F::Output> = Box::pin(future);
        match self {
            Self::Threads(thread) => JoinHandle::Tokio(thread.handle().spawn(task)),
            Self::Simulated(member) => start_in(member, task),
        }
    }

    /// Runs a future that may block on a disk, on a dedicated thread called `name`. It must await [`step`] around each
    /// operation.
    pub fn spawn_thread<F>(&self, name: &str, future: F) -> io::Result<Worker>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        match self {
            Self::Threads(_) => {
                let run = move || futures::executor::block_on(future);
                std::thread::Builder::new().name(name.into()).spawn(run).map(Worker::Thread)
            }
            Self::Simulated(member) => {
                let (ended, end) = oneshot::channel();
                let run = async move {
                    future.await;
                    let _ = ended.send(());
                };

                spawn_in(member, run);
                Ok(Worker::Task(end))
            }
        }
    }

    /// Runs a job in the background, or inline in a simulation. The job is dropped if no thread can be started.
    pub fn spawn_background(&self, name: &str, job: Box<dyn FnOnce() + Send>) {
        match self {
            Self::Threads(_) => {
                if let Err(error) = std::thread::Builder::new().name(name.into()).spawn(job) {
                    tracing::warn!(%error, name, "failed to start a thread");
                }
            }
            Self::Simulated(member) => {
                // The job's I/O time does not count for the caller.
                let io_time = member.take_io_time();
                job();
                member.take_io_time();
                member.add_io_time(io_time);
            }
        }
    }

    /// Returns a function that cancels all tasks and blocks until they have stopped.
    pub fn stop(&self) -> impl FnOnce() + Send + 'static {
        let stop: Box<dyn FnOnce() + Send> = match self {
            Self::Threads(thread) => thread.stop(),
            // The simulation kills the member's context itself.
            Self::Simulated(_) => Box::new(|| {}),
        };
        stop
    }
}

/// Handle of a [`Runner::spawn_thread`].
pub enum Worker {
    Thread(std::thread::JoinHandle<()>),
    Task(oneshot::Receiver<()>),
}

impl Worker {
    /// Blocks until the thread exits; returns `false` if it panicked. Does not wait for a simulated one.
    pub fn join(self) -> bool {
        let succeeded = match self {
            Self::Thread(thread) => thread.join().is_ok(),
            Self::Task(_) => true,
        };
        if !succeeded {
            tracing::error!("a storage thread panicked");
        }
        succeeded
    }

    /// Waits until the worker exits.
    pub async fn wait(self) {
        match self {
            Self::Thread(_) => {
                // Join on a separate thread: no runtime may wait for a thread that is blocked on a disk.
                let (done, end) = oneshot::channel();
                let join = move || {
                    self.join();
                    let _ = done.send(());
                };

                if std::thread::Builder::new().name("raft-end".into()).spawn(join).is_ok() {
                    let _ = end.await;
                }
            }
            Self::Task(end) => {
                let _ = end.await;
            }
        }
    }
}

/// Spawns a task of a simulated member.
pub fn spawn_in<F>(member: &Arc<Context>, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    start_in(member, Box::pin(future))
}

fn start_in<T: Send + 'static>(member: &Arc<Context>, task: Task<T>) -> JoinHandle<T> {
    let (abort, task) = start(member.executor(), Scoped::new(member.clone(), task));
    member.register_task(abort);
    task
}

/// Spawns a task that belongs to no member.
pub fn spawn_global<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    start_global(Box::pin(future))
}

fn start_global<T: Send + 'static>(task: Task<T>) -> JoinHandle<T> {
    match current_executor() {
        None => JoinHandle::Tokio(tokio::spawn(task)),
        Some(simulation) => start(&simulation, task).1,
    }
}

/// Spawns a task of the current member.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let task: Task<F::Output> = Box::pin(future);
    match current() {
        None => start_global(task),
        Some(member) => start_in(&member, task),
    }
}

/// Runs a closure that may block on a disk, without blocking other tasks.
///
/// # Errors
///
/// The closure panicked, or the runtime is shutting down.
pub async fn blocking<T, F>(run: F) -> io::Result<T>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    if current_executor().is_none() {
        return tokio::task::spawn_blocking(run).await.map_err(io::Error::other);
    }
    let result = run();
    step().await;
    Ok(result)
}

/// A yield point between disk operations. In a simulation it waits for their I/O time, during which other tasks run or
/// members crash. In a real master it does nothing.
pub async fn step() {
    if let Some(member) = current() {
        super::true_time::sleep(member.take_io_time() + Duration::from_nanos(1)).await;
    }
}

/// Sleeps on a thread of [`Runner::spawn_thread`], which has no timers.
pub async fn thread_sleep(duration: Duration) {
    match current() {
        Some(_) => super::sleep(duration).await,
        None => std::thread::sleep(duration),
    }
}

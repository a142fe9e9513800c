//! Join and abort handles for real and simulated tasks.

use super::executor::Executor;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// Handle of a spawned task. Dropping it detaches the task.
pub enum JoinHandle<T> {
    Tokio(tokio::task::JoinHandle<T>),
    Simulated(AbortHandle, oneshot::Receiver<T>),
}

impl<T> JoinHandle<T> {
    /// The abort handle of a simulated task.
    pub fn abort_handle(&self) -> Option<AbortHandle> {
        match self {
            Self::Tokio(_) => None,
            Self::Simulated(abort, _) => Some(abort.clone()),
        }
    }
}

/// Aborts a simulated task.
#[derive(Clone)]
pub struct AbortHandle {
    executor: Arc<Executor>,
    id: u64,
}

impl AbortHandle {
    pub fn abort(&self) {
        self.executor.abort(self.id);
    }

    pub fn is_finished(&self) -> bool {
        self.executor.is_finished(self.id)
    }
}

/// A task ended without a result.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Tokio(#[from] tokio::task::JoinError),
    #[error("the task's member was killed")]
    Killed,
}

impl JoinError {
    pub fn is_panic(&self) -> bool {
        matches!(self, Self::Tokio(error) if error.is_panic())
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Tokio(handle) => Poll::Ready(ready!(Pin::new(handle).poll(cx)).map_err(JoinError::Tokio)),
            Self::Simulated(_, result) => Poll::Ready(ready!(Pin::new(result).poll(cx)).map_err(|_| JoinError::Killed)),
        }
    }
}

/// Spawns a simulated task.
pub fn start<F>(executor: &Arc<Executor>, future: F) -> (AbortHandle, JoinHandle<F::Output>)
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (done, result) = oneshot::channel();
    let id = executor.spawn(Box::pin(async move {
        let _ = done.send(future.await);
    }));
    let abort = AbortHandle { executor: executor.clone(), id };
    (abort.clone(), JoinHandle::Simulated(abort, result))
}

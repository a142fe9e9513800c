//! Spawns boxed futures.
//!
//! Tokio compiles its task machinery, about a hundred functions, for each type that is spawned. With a box it is compiled once
//! for each output type, at the price of a second allocation. Use Tokio's own functions for a task per request.

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// [`tokio::spawn`] for a future of erased type.
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}

/// Extends [`JoinSet`].
pub trait SpawnBoxed<T> {
    /// [`JoinSet::spawn`] for a future of erased type.
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> SpawnBoxed<T> for JoinSet<T> {
    #[track_caller]
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn(future.boxed())
    }
}

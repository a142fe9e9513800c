//! Runs the agent's background tasks. A task that panics is restarted; the others continue.

use crate::stream::Client;
use raftsman_util::panic_guard::{Backoff, catch_async, restart_on_panic};
use raftsman_util::task::SpawnBoxed;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Dropping this aborts the tasks.
#[derive(Default)]
pub(super) struct Tasks {
    running: JoinSet<()>,
}

impl Tasks {
    /// Spawns a task that is not restarted.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.running.spawn_boxed(task);
    }

    /// Spawns `run`, and runs it again with a new clone of `state` after each panic.
    pub(super) fn supervise<S, F>(&mut self, component: &'static str, state: S, run: impl Fn(S) -> F + Send + 'static)
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(restart_on_panic(component, move || run(state.clone())));
    }

    /// Aborts the tasks and waits for them.
    pub(super) async fn shutdown(mut self) {
        self.running.shutdown().await;
    }
}

/// Streams from the masters until `stop`.
pub(super) async fn run_stream(mut client: Client, stop: CancellationToken) {
    let mut backoff = Backoff::default();
    while catch_async("node", "streaming from the masters", client.run(stop.clone())).await.is_none() {
        client.desired.disconnected();
        backoff.wait().await;
    }
}

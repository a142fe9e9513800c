//! A member's critical tasks, all of which must run as long as it serves.

use crate::member::Core;
use crate::rt::{JoinError, Runner};
use raftsman_state::store::StoreError;
use std::future::Future;
use std::sync::Arc;

/// How a critical task ended while its member served.
#[derive(Debug, thiserror::Error)]
enum TaskExit {
    #[error("{name} ended early")]
    Returned { name: &'static str },
    #[error("{name} ended: {source}")]
    Failed { name: &'static str, source: JoinError },
}

pub(super) struct CriticalTasks<'a> {
    pub(super) runner: &'a Runner,
    pub(super) core: &'a Arc<Core>,
}

impl CriticalTasks<'_> {
    /// Spawns a task. If it exits while the member serves, by a panic or otherwise, the member stops: a half-working
    /// member that still votes is worse than none.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.runner.spawn(task);
        let core = Arc::downgrade(self.core);

        self.runner.spawn(async move {
            let exit = match task.await {
                Ok(()) => TaskExit::Returned { name },
                Err(source) => TaskExit::Failed { name, source },
            };

            // On a regular shutdown the member is marked as stopped before its tasks exit.
            if let Some(core) = core.upgrade()
                && core.check_running().is_ok()
            {
                tracing::error!("{exit}; stopping this member");
                core.end(StoreError::storage(exit));
            }
        });
    }
}

//! A member's critical tasks, all of which must run as long as it serves.

use crate::member::Core;
use crate::rt::Runner;
use raftsman_state::store::StoreError;
use std::future::Future;
use std::sync::Arc;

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
            let outcome = match task.await {
                Ok(()) => "ended early".to_owned(),
                Err(error) => format!("ended: {error}"),
            };

            // On a regular shutdown the member is marked as stopped before its tasks exit.
            if let Some(core) = core.upgrade()
                && core.check_running().is_ok()
            {
                let reason = format!("{name} {outcome}");
                tracing::error!("{reason}; stopping this member");
                core.end(StoreError::Storage(reason));
            }
        });
    }
}

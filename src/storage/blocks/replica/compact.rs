//! A copy's only background task: it takes checkpoints, purges the log, and stops Raft after a failure.

use super::Core;
use crate::error::Error;
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_raft::rt;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Core {
    pub(super) async fn maintain(self: Arc<Self>) {
        let stopped = tokio::select! {
            biased;
            Err(error) = self.while_running(self.compact_forever()) => error.to_string(),
            reason = self.raft_stopped() => reason,
        };

        if !self.is_closing.load(Ordering::Acquire) {
            self.machine.alarm.raise("the volume's Raft member failed", &io::Error::other(stopped));
            let _ = self.raft.shutdown().await;
        }
    }

    async fn raft_stopped(&self) -> String {
        let mut metrics = self.raft.server_metrics();
        while metrics.changed().await.is_ok() {}

        self.raft
            .metrics()
            .borrow_watched()
            .running_state
            .as_ref()
            .err()
            .map_or("it panicked".into(), ToString::to_string)
    }

    fn log_budget(&self) -> u64 {
        self.machine.log_budget.bytes
    }

    async fn compact_forever(&self) -> Result<Infallible, Error> {
        loop {
            // At rest, this waits without a timer.
            tokio::select! {
                biased;
                () = self.compact.notified() => {}
                () = self.checkpoint_due() => {}
            }

            let before = self.log.last();
            self.checkpoint().await?;
            self.purge().await?;
            if self.log.last() == before {
                self.log.release_cache();
            }
        }
    }

    /// Waits until a quarter of the log's budget is unsynced, or anything is and has been for some seconds.
    async fn checkpoint_due(&self) {
        self.machine.wait_for(|view| view.unsynced_bytes > 0).await;

        let threshold = self.machine.log_budget.sync_bytes();
        let due = self.machine.wait_for(|view| view.unsynced_bytes >= threshold);
        let _ = rt::timeout(self.options().operation_timeout(), due).await;
    }

    async fn checkpoint(&self) -> Result<(), Error> {
        let group = self.machine.run(|machine| machine.prepare_checkpoint()).await?;
        self.machine.run(|machine| machine.commit_checkpoint(group)).await
    }

    /// Keeps half of the budget, for copies that fall behind briefly. A leader's purge waits for followers that are
    /// being sent those entries, so a slow one slows the writer, and a dead one does until its request times out.
    async fn purge(&self) -> Result<(), Error> {
        let Some(checkpoint) = self.machine.view().checkpoint.last_log_id else { return Ok(()) };
        let Some(point) = self.log.purge_point(self.log_budget() / 2) else { return Ok(()) };

        let index = point.min(checkpoint.index());
        let Some(floor) = self.log.read(index, index + 1, 0).await.map_err(Error::stopped)?.pop() else {
            return Ok(());
        };

        let mut metrics = self.raft.data_metrics();
        self.raft.trigger().snapshot().await.map_err(Error::stopped)?;
        while metrics.borrow_watched().snapshot < Some(checkpoint) {
            metrics.changed().await.map_err(Error::stopped)?;
        }

        self.machine.update_view(|view| {
            // A transfer may have purged more meanwhile.
            view.purge_floor = view.purge_floor.max(Some(floor.log_id)).max(self.log.purged());
        });
        self.raft.trigger().purge_log(index).await.map_err(Error::stopped)
    }

    pub(crate) async fn wait_for_log_space(&self) {
        let budget = self.log_budget();
        while self.log.bytes() > budget {
            self.compact.notify_one();

            let has_space = self.log.wait_until(|log| log.bytes() <= budget);
            if let Ok(Err(_)) = rt::timeout(self.options().retry_delay() * 4, has_space).await {
                // The copy has failed, which the write itself reports.
                return;
            }
        }
    }
}

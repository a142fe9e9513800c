//! Renders a member's metrics for `/metrics`.

use crate::member::Core;
use crate::metrics::QUEUES;
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_util::metrics::Registry;

impl Core {
    /// Renders all store metrics in the Prometheus text format.
    pub(crate) fn render_metrics(&self) -> String {
        let mut registry = Registry::default();
        let queues = QUEUES.map(|queue| [queue]);

        let limit = self.config.max_proposals;
        let proposals = self.proposals.available();
        let forwarded = self.peer_handler.forwarded_capacity();
        let waiting = [limit - proposals.requests, limit - forwarded.requests, self.reads.waiting()];
        registry.const_gauges(
            "raftsman_store_queue_requests",
            "Number of pending requests, by queue.",
            ["queue"],
            queues.into_iter().zip(waiting),
        );

        let bytes = self.config.max_proposal_bytes;
        let bytes = [bytes.saturating_sub(proposals.bytes), bytes.saturating_sub(forwarded.bytes)];
        registry.const_gauges(
            "raftsman_store_queue_bytes",
            "Size of pending requests in bytes, by queue.",
            ["queue"],
            queues.into_iter().zip(bytes),
        );

        self.render_raft_metrics(&mut registry);

        let sizes = self.sizes.lock().by_directory().map(|(directory, size)| ([directory], size));
        registry.const_gauges(
            "raftsman_store_disk_bytes",
            "Size of the store's files in bytes, by directory.",
            ["directory"],
            sizes,
        );

        [self.metrics.encode(), registry.encode()].concat()
    }

    fn render_raft_metrics(&self, registry: &mut Registry) {
        let state = self.raft_state.borrow().clone();
        let is_leader = self.leadership.borrow().leading.is_some();

        registry.const_gauge("raftsman_raft_term", "Current Raft term of this member.", state.term);
        registry.const_gauge(
            "raftsman_raft_is_leader",
            "Whether this member is the leader (1) or not (0).",
            u64::from(is_leader),
        );
        registry.const_gauge(
            "raftsman_raft_has_leader",
            "Whether this member knows a leader (1) or not (0).",
            u64::from(state.leader.is_some()),
        );
        registry.const_gauge(
            "raftsman_store_revision",
            "Current revision of this member.",
            self.published.view().revision(),
        );

        let Some(raft) = self.raft.get() else { return };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();

        let last = metrics.last_log_index.unwrap_or(0);
        let index = |id: &Option<crate::raft::types::LogId>| id.as_ref().map_or(0, |id| id.index());
        let indexes = [
            (["last"], last),
            (["committed"], index(&metrics.cluster_committed)),
            (["applied"], self.published.applied.index().unwrap_or(0)),
            (["snapshot"], index(&metrics.snapshot)),
            (["purged"], index(&metrics.purged)),
        ];
        registry.const_gauges(
            "raftsman_raft_log_index",
            "Raft log index of this member, by stage.",
            ["stage"],
            indexes,
        );

        // Only the leader knows the followers' progress.
        let lag = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
        let lag = lag.map(|(id, matched)| ([*id], last.saturating_sub(index(matched))));
        registry.const_gauges(
            "raftsman_raft_follower_lag_entries",
            "Number of entries by which a follower lags behind the leader.",
            ["member"],
            lag,
        );
    }
}

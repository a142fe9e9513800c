//! Scrubs released volumes whose reclaim policy is `Recycle`.

use super::MainLoop;
use raftsman_api::volumes::RECYCLE_PREDATES_RESTORE;
use raftsman_node_objects::cache::recycler_node;
use raftsman_node_volumes::scrub;
use raftsman_proto::v1::VolumeReport;
use raftsman_util::panic_guard::try_catch_blocking;
use raftsman_util::task;
use std::sync::Arc;

impl MainLoop {
    /// Scrubs a released volume exactly once: it may be bound to another claim as soon as the masters get the report.
    pub(super) fn recycle_volume(&mut self, name: &str) {
        let cache = self.context.cache.read();
        let volume = cache.volume(name).cloned();
        let Some(volume) = volume.filter(|volume| recycler_node(volume) == Some(&self.context.node)) else {
            self.scrubbed.remove(name);
            return;
        };

        let uid = volume.metadata.uid.clone().unwrap_or_default();
        // A request that is not current now is delivered again by the next full sync.
        if !cache.has_current_recycle_order(name)
            || self.scrubbed.insert(name.to_owned(), uid.clone()).as_ref() == Some(&uid)
        {
            return;
        }

        if cache.freshness.void_orders.contains(&uid) {
            let name = name.to_owned();
            let error = RECYCLE_PREDATES_RESTORE.to_owned();
            self.context.outbox.volume(VolumeReport { name, uid, error, ..VolumeReport::default() });
            return;
        }

        let host = Arc::clone(&self.context.volumes);
        let outbox = Arc::clone(&self.context.outbox);
        let name = name.to_owned();
        task::spawn(async move {
            let result = try_catch_blocking(move || scrub(&volume, &host)).await;
            let error = match result {
                Ok(Ok(())) => String::new(),
                Ok(Err(error)) => error.to_string(),
                Err(panic) => panic.record("node", "scrubbing a released volume").to_string(),
            };

            let scrubbed = error.is_empty();
            outbox.volume(VolumeReport { name, uid, scrubbed, error, ..VolumeReport::default() });
        });
    }
}

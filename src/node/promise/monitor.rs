//! The part of fencing that may wait for the disk: adopts witness sets, reports frozen pods, and takes `raftsman thaw`.

use super::PromiseState;
use super::state::replace_file;
use crate::reconcile::Shared;
use crate::world::internal_ips;
use raftsman_api::fencing::{FrozenReport, is_admitted, thaw_request_path, witness_sets};
use raftsman_runtime::border::PodStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Promises expire and thaw requests arrive without a notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One of the agent's tasks.
#[derive(Clone)]
pub struct Monitor {
    /// The agent's state.
    pub shared: Arc<Shared>,
    /// The node's promise.
    pub promise: Arc<PromiseState>,
    /// `Some` once a master has sent this agent everything. Until then its Node may be an outdated copy from the disk.
    pub synced: watch::Receiver<Option<Instant>>,
}

impl Monitor {
    /// Waits for the masters to accept this host if the cached state was written at another address. A cloned disk must not
    /// start the pods that its original runs.
    pub async fn wait_unless_own_cache(mut self) {
        let config = &self.shared.config;
        let cached: Vec<_> =
            self.shared.world.read().node(&config.name).iter().flat_map(|node| internal_ips(node)).collect();
        if !cached.is_empty() && !cached.contains(&config.address) {
            tracing::warn!(?cached, address = %config.address, "this node had another address; starting no pods until a master accepts it");
            // It fails only when the agent stops.
            let _ = self.synced.wait_for(Option::is_some).await;
        }
    }

    /// Runs for as long as the agent does.
    pub async fn run(self) {
        let request = thaw_request_path(&self.shared.config.data_dir);
        let mut published: Option<FrozenReport> = None;
        loop {
            // First, so that an agent that has just started has had time to reach a leader.
            tokio::time::sleep(CHECK_INTERVAL).await;
            let requested = tokio::fs::remove_file(&request).await.is_ok();
            // A request counts only in response to this agent's report: one that was left behind thaws nothing.
            if requested && published.as_ref().is_some_and(|report| !report.pods.is_empty()) {
                tracing::warn!(
                    "thawing pods on an administrator's order; fencing is suspended until a leader responds"
                );
                self.promise.update(|keeper, now| keeper.thaw(now));
            }
            let standing = *self.shared.standing.borrow();
            if standing.thawed {
                // No master will complete a sync in this epoch; this wakes the workers in its place.
                self.shared.told.send_if_modified(|told| std::mem::replace(told, standing.epoch) != standing.epoch);
            }
            self.adopt_witnesses().await;
            let report = FrozenReport { pods: self.frozen_pods().await, thawed: standing.thawed };
            if published.as_ref() != Some(&report) {
                self.publish(&report).await;
                published = Some(report);
            }
        }
    }

    async fn adopt_witnesses(&self) {
        if self.synced.borrow().is_some() {
            let node = self.shared.world.read().node(&self.shared.config.name).cloned();
            let newest = node.and_then(|node| witness_sets(&node).pop());
            self.promise.update(|keeper, now| keeper.adopt(newest, now));
        }
        // The leader forgets the previous set when it learns of this one, so the disk comes first.
        match self.promise.save().await {
            Ok(id) if self.shared.rule.set_witnesses_in_use(id) => self.shared.own_node.notify_one(),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot save the fencing state; retrying"),
        }
    }

    /// Pods that a leader once admitted, and that wait for one that does not respond.
    async fn frozen_pods(&self) -> Vec<String> {
        if self.promise.has_leader() {
            return Vec::new();
        }
        let pods = self.shared.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list pods to find the frozen ones");
            Vec::new()
        });
        let (promise, now) = (self.shared.pods.promise(), raftsman_runtime::boottime());
        let world = self.shared.world.read();
        let is_frozen = |pod: &&PodStatus| {
            let wanted = world.pod(&(pod.spec.namespace.clone(), pod.spec.name.clone()));
            let admitted = wanted.is_some_and(|it| it.metadata.uid.as_ref() == Some(&pod.spec.uid) && is_admitted(it));
            admitted && !pod.released && pod.fence.is_some_and(|fence| !promise.admits(fence.epoch, now))
        };
        let mut names: Vec<String> =
            pods.iter().filter(is_frozen).map(|pod| format!("{}/{}", pod.spec.namespace, pod.spec.name)).collect();
        names.sort();
        names
    }

    async fn publish(&self, report: &FrozenReport) {
        if !report.pods.is_empty() && !report.thawed {
            tracing::warn!(
                pods = report.pods.join(", "),
                "fenced pods are frozen until a leader responds: this node cannot tell whether they were replaced elsewhere; \
                 if the masters are down, run `raftsman thaw` on this host"
            );
        }
        let path = FrozenReport::path(&self.shared.config.data_dir);
        let written = if *report == FrozenReport::default() {
            tokio::fs::remove_file(&path).await
        } else {
            replace_file(&path, serde_json::to_vec(report).unwrap_or_default()).await
        };
        if let Some(error) = written.err().filter(|error| error.kind() != std::io::ErrorKind::NotFound) {
            tracing::warn!(%error, path = %path.display(), "cannot write the report on frozen pods");
        }
    }
}

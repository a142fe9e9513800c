//! Periodic fencing work: switches to new witness sets, writes the report on frozen pods, and handles `raftsman thaw`.
//! It may block on the disk, so it is kept off the thread that renews the lease. [`super::tracker`] defines the terms.

use super::state::replace_file;
use super::{LeaseEpochs, LeaseState, NodeFencing};
use crate::node_status::StatusTrigger;
use parking_lot::RwLock;
use raftsman_api::fencing::{FrozenReport, has_grant, thaw_request_path, witness_sets};
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::{ObjectCache, internal_ips};
use raftsman_runtime::interface::{PodStatus, Pods};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Leases expire and thaw requests arrive without a notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The agent's fencing monitor task.
#[derive(Clone)]
pub struct FencingMonitor {
    pub config: Arc<HostConfig>,
    pub pods: Arc<dyn Pods>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub lease: Arc<LeaseState>,
    pub epochs: LeaseEpochs,
    pub fencing: Arc<NodeFencing>,
    pub status_trigger: StatusTrigger,
    /// `Some` once the initial sync from a master is complete. Until then the cached Node may be an outdated copy from
    /// the disk.
    pub synced: watch::Receiver<Option<Instant>>,
}

impl FencingMonitor {
    /// Returns at once, unless the cached Node has another address than this host: then waits until a master has
    /// accepted this host. The disk may be a clone, and a clone must not start the pods that its original runs.
    pub async fn wait_unless_own_cache(mut self) {
        let config = &self.config;
        let cached: Vec<_> = self.cache.read().node(&config.name).iter().flat_map(|node| internal_ips(node)).collect();
        if !cached.is_empty() && !cached.contains(&config.address) {
            tracing::warn!(?cached, address = %config.address, "this node had another address; starting no pods until a master accepts it");
            // Waiting fails only when the agent stops.
            let _ = self.synced.wait_for(Option::is_some).await;
        }
    }

    /// Runs for as long as the agent does.
    pub async fn run(self) {
        let request = thaw_request_path(&self.config.data_dir);
        let mut published: Option<FrozenReport> = None;

        loop {
            // Sleep before the first check too: a new agent needs time to reach a leader before it reports frozen pods.
            tokio::time::sleep(CHECK_INTERVAL).await;

            let requested = tokio::fs::remove_file(&request).await.is_ok();
            // `raftsman thaw` creates the request file. It counts only while this agent reports frozen pods, so that a
            // file left from an earlier outage thaws nothing.
            if requested && published.as_ref().is_some_and(|report| !report.pods.is_empty()) {
                tracing::warn!(
                    "thawing pods at an administrator's request; fencing is suspended until a leader responds"
                );
                self.lease.update(|tracker, now| tracker.thaw(now));
            }

            let lease_epoch = self.epochs.current();
            if lease_epoch.thawed {
                // Pod workers wait for a full sync in each new epoch. No master will send one during a thaw, so mark
                // the epoch as synced.
                self.epochs.mark_synced(lease_epoch.epoch);
            }

            self.adopt_witnesses().await;
            let report = FrozenReport { pods: self.frozen_pods().await, thawed: lease_epoch.thawed };
            if published.as_ref() != Some(&report) {
                self.publish(&report).await;
                published = Some(report);
            }
        }
    }

    /// Switches to the newest witness set that the Node lists, if that is safe, and reports the set in use.
    async fn adopt_witnesses(&self) {
        if self.synced.borrow().is_some() {
            let node = self.cache.read().node(&self.config.name).cloned();
            let newest = node.and_then(|node| witness_sets(&node).pop());
            self.lease.update(|tracker, now| tracker.adopt(newest, now));
        }

        // Save the set before reporting it. The leader then stops asking the previous set, so a restarted agent must
        // not go back to that one.
        match self.lease.save().await {
            Ok(id) if self.fencing.set_witnesses_in_use(id) => self.status_trigger.request_report(),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot save the fencing state; retrying"),
        }
    }

    /// The pods, as `namespace/name`, that are frozen because no leader responds. Lists only pods that have had a
    /// grant, the permission to run that a leader writes to the pod.
    async fn frozen_pods(&self) -> Vec<String> {
        if self.lease.has_leader() {
            return Vec::new();
        }

        let pods = self.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list pods to find the frozen ones");
            Vec::new()
        });

        let lease = self.pods.lease();
        let now = raftsman_sys::boottime();
        let cache = self.cache.read();
        let is_frozen = |pod: &&PodStatus| {
            let desired = cache.pod(&(pod.spec.namespace.clone(), pod.spec.name.clone()));
            let had_grant = desired.is_some_and(|desired_pod| {
                desired_pod.metadata.uid.as_ref() == Some(&pod.spec.uid) && has_grant(desired_pod)
            });
            // The runtime keeps only the records and logs of a `released` pod, so it has nothing to freeze.
            had_grant && !pod.released && pod.fence.is_some_and(|fence| !lease.admits(fence.epoch, now))
        };

        let mut names: Vec<String> =
            pods.iter().filter(is_frozen).map(|pod| format!("{}/{}", pod.spec.namespace, pod.spec.name)).collect();
        names.sort();
        names
    }

    /// Writes the report for the CLI to read, or removes the file if there is nothing to report.
    async fn publish(&self, report: &FrozenReport) {
        if !report.pods.is_empty() && !report.thawed {
            tracing::warn!(
                pods = report.pods.join(", "),
                "fenced pods are frozen until a leader responds: this node cannot tell whether they were replaced elsewhere; \
                 if the masters are down, `raftsman thaw` on this host resumes those without fenced volumes"
            );
        }

        let path = FrozenReport::path(&self.config.data_dir);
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

//! Compares the controller's orders with the node's copies, starts and ends jobs, and reports.

use super::jobs::{Job, RunningJob};
use super::orders::Situation;
use super::{Manager, Reporter, blocking};
use crate::protocol::Inventory;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::{CopyReport, CopyState, Outcome, Record, storage_bytes};
use raftsman_util::log_file::rotate_if_long;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Free space, other nodes' addresses and revocations change without waking the manager.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The copies count as stopped once there has been no volume process for this long.
const FAILURE_PERIOD: Duration = Duration::from_secs(30);

type Jobs = BTreeMap<String, Vec<RunningJob>>;

impl Manager {
    pub(super) async fn reconcile(self: &Arc<Self>, reporter: &dyn Reporter) {
        let mut jobs = Jobs::new();

        loop {
            let config = self.config.clone();
            match blocking(move || config.list_copies()).await {
                Ok(copies) => self.reconcile_once(&copies, &mut jobs, reporter).await,
                Err(error) => tracing::warn!(%error, "failed to list the copies of replicated volumes"),
            }

            // Failing I/O logs a line for each request.
            let log = self.client.log();
            if let Err(error) = blocking(move || rotate_if_long(&log)).await {
                tracing::warn!(%error, "failed to rotate the log of the volume process");
            }

            let interval = if *self.is_needed.borrow() { RESYNC_INTERVAL } else { IDLE_RESYNC_INTERVAL };
            let _ = tokio::time::timeout(interval, self.changed.notified()).await;
        }
    }

    /// `copies` are the volumes that have a directory here.
    async fn reconcile_once(self: &Arc<Self>, copies: &BTreeSet<String>, jobs: &mut Jobs, reporter: &dyn Reporter) {
        self.forget_stopped_pods();

        let inventory = self.inventory.borrow().clone();
        if let Some(inventory) = &inventory {
            self.abort_ended_mounts(inventory).await;
            if let Err(error) = self.configure().await {
                tracing::debug!(%error, "failed to configure the volume process");
            }
        }

        // The epoch comes first: it is set only after the volumes of its sync.
        let cluster_epoch = self.cache.read().freshness.epoch;
        let placed = self.placed_volumes();
        let mounts = self.mounts.lock().entries().clone();

        let is_needed = !(placed.is_empty() && copies.is_empty() && mounts.is_empty());
        self.is_needed.send_if_modified(|known| {
            let is_needed = is_needed && !self.is_shut_down.load(Ordering::SeqCst);
            std::mem::replace(known, is_needed) != is_needed
        });

        let mut wanted: BTreeMap<String, Vec<Job>> = BTreeMap::new();
        for (name, entry) in mounts.iter().filter(|(_, entry)| entry.pods.is_empty()) {
            wanted.entry(name.clone()).or_default().push(Job::Unmount(entry.mount.id));
        }

        for (name, (volume, record)) in &placed {
            let is_current = self.cache.read().freshness.volumes.contains(name);
            let Some(cluster_epoch) = cluster_epoch.filter(|_| is_current) else { continue };
            let Some(copy) = self.local_copy(name, copies, inventory.as_deref()) else { continue };

            let is_mounted = mounts.get(name).is_some_and(|entry| !entry.has_ended && !entry.pods.is_empty());
            let copy = CopyReport { cluster_epoch, is_mounted, ..copy };

            let mut ordered = self.ordered_jobs(volume, record, &copy);
            ordered.retain(|job| !matches!(job, Job::Detach(_)) || !mounts.contains_key(name));

            let report =
                with_results(copy, jobs.get(name).into_iter().flatten().filter(|job| ordered.contains(&job.job)));
            if CopyReport::all(volume).get(&self.config.name) != Some(&report) {
                reporter.report_copy(volume, &report);
            }
            wanted.entry(name.clone()).or_default().extend(ordered);
        }

        self.set_jobs(jobs, wanted);

        if let Some(cluster_epoch) = cluster_epoch {
            // The node keeps the volume of an orphaned pod in its cache.
            let is_known =
                |name: &String| placed.contains_key(name) && self.cache.read().freshness.volumes.contains(name);
            let orphans = copies.iter().filter(|name| !is_known(name)).cloned().collect();

            if self.update_storage(cluster_epoch, copies, orphans, inventory).await {
                reporter.storage_changed();
            }
        }
    }

    /// `None` while the copy's state is not known.
    fn local_copy(&self, name: &str, copies: &BTreeSet<String>, inventory: Option<&Inventory>) -> Option<CopyReport> {
        if let Some(inventory) = inventory {
            return inventory.copies.get(name).cloned().unwrap_or_else(|| Some(CopyReport::default()));
        }

        let failure = self.failure.lock().clone().filter(|failure| failure.since.elapsed() >= FAILURE_PERIOD)?;
        let state = if copies.contains(name) { CopyState::Stopped(failure.reason) } else { CopyState::Absent };
        Some(CopyReport { state, ..CopyReport::default() })
    }

    fn ordered_jobs(&self, volume: &PersistentVolume, record: &Record, copy: &CopyReport) -> Vec<Job> {
        let cache = self.cache.read();
        let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        let claim = claim.and_then(|claim| cache.claim(claim.namespace.as_deref()?, claim.name.as_deref()?));
        let claim_capacity = claim.and_then(|claim| storage_bytes(claim.status.as_ref()?.capacity.as_ref()));

        let situation = Situation {
            node: &self.config.name,
            cluster_epoch: copy.cluster_epoch,
            volume,
            record,
            is_order_void: volume.metadata.uid.as_ref().is_some_and(|uid| cache.freshness.void_orders.contains(uid)),
            copy,
            file_system_size: claim_capacity.filter(|_| copy.is_mounted),
        };
        situation.jobs()
    }

    fn set_jobs(self: &Arc<Self>, jobs: &mut Jobs, wanted: BTreeMap<String, Vec<Job>>) {
        jobs.retain(|name, _| wanted.contains_key(name));

        for (name, wanted) in wanted {
            let running = jobs.entry(name.clone()).or_default();
            running.retain(|running| wanted.contains(&running.job));

            for job in wanted {
                if !running.iter().any(|running| running.job == job) {
                    running.push(RunningJob::start(self, &name, job));
                }
            }
        }
    }
}

fn with_results<'a>(mut report: CopyReport, jobs: impl Iterator<Item = &'a RunningJob>) -> CopyReport {
    for running in jobs {
        match (&running.job, running.result()) {
            (Job::Run(operation), Some(result)) => {
                report.outcome = Some(Outcome { operation: operation.clone(), result })
            }
            (Job::Grow(size), Some(result)) => report.resize = Some(result.map(|_| *size)),
            _ => {}
        }
    }

    report
}

//! Volume fencing in the agent: hands a fenced pod's volumes to its supervisor, and reports them to the masters.
//!
//! Once the node's lease has expired, the leader detaches the volumes that the Node lists as fenced. A volume is
//! therefore listed only after a supervisor has accepted it, and stays with that supervisor until the Node shows a
//! report that no longer depends on it. `docs/fencing.md` has the safety argument.

use super::coverage::{Coverage, Epoch, MountPlan, NodeLease, POD_NOT_FENCED, plan_mount};
use super::drivers::CsiDrivers;
use super::file_system::{self, FileSystem};
use super::record::Record;
use super::volume::CsiVolume;
use crate::volumes::VolumeError;
use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::VolumeFencingReport;
use raftsman_runtime::interface::{Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// How long one attempt waits for the masters to store a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const SHARED_WITH_UNFENCED: &str = "another pod on the node uses it without volume fencing";

/// A pod's fencing state when its volumes are set up.
#[derive(Clone)]
pub struct PodFencing {
    pub pods: Arc<dyn Pods>,
    pub is_fenced: bool,
    /// The lease epoch in which a leader has granted the pod. A manual thaw does not count.
    pub granted_epoch: Option<u32>,
}

/// Whether a volume of a driver with volume fencing is fenced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FencingOutcome {
    Fenced,
    /// It is not, for this reason.
    Unfenced(String),
    /// Its file system has been shut down, so the pod cannot use it.
    ShutDown,
}

/// Tracks which of the node's reports the masters have stored.
pub(super) struct ReportSerials {
    /// Derived from the time, so that no report of an earlier agent is mistaken for one of this agent.
    first: u64,
    current: AtomicU64,
    stored: watch::Sender<u64>,
}

impl Default for ReportSerials {
    fn default() -> Self {
        let micros = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        let first = u64::try_from(micros).unwrap_or_default();
        Self { first, current: AtomicU64::new(first), stored: watch::Sender::new(0) }
    }
}

fn runtime_error(error: RuntimeError) -> VolumeError {
    VolumeError(error.to_string())
}

fn shut_down_error() -> VolumeError {
    VolumeError(
        "the file system was shut down when the node's fencing lease expired; the pods that used it must end first"
            .to_owned(),
    )
}

fn is_fencing(record: &Record) -> bool {
    record.fencing.as_ref().is_some_and(Coverage::is_fencing)
}

impl CsiDrivers {
    /// The report for the Node; `None` if no volume concerns volume fencing. Blocks.
    pub fn fencing_report(&self) -> Option<VolumeFencingReport> {
        // Read the serial first: the report then includes every change made before it was issued.
        let serial = self.serials.current.load(SeqCst);
        let mut report = VolumeFencingReport { serial, ..VolumeFencingReport::default() };
        for (_, record) in self.records.all() {
            let name = CsiVolume::unique_name(&record.driver_name, &record.volume_handle);
            match record.fencing {
                Some(Coverage::Listed(epoch)) if epoch.boot_id == self.boot_id => drop(report.fenced.insert(name)),
                Some(Coverage::Excluded(reason)) => drop(report.unfenced.insert(name, reason)),
                _ => {}
            }
        }
        (serial != self.serials.first || !report.fenced.is_empty() || !report.unfenced.is_empty()).then_some(report)
    }

    /// Takes note of the report in the Node that the masters have stored.
    pub fn on_node_stored(&self, node: &Node) {
        self.serials.stored.send_replace(VolumeFencingReport::of(node).serial);
    }

    /// Waits until the masters have stored a report that reflects the current records.
    async fn store_report(&self) -> Result<(), VolumeError> {
        let serial = self.serials.current.fetch_add(1, SeqCst) + 1;
        let mut stored = self.serials.stored.subscribe();
        self.notify();
        let is_current = |stored: &u64| (serial..=self.serials.current.load(SeqCst)).contains(stored);
        let is_stored = matches!(tokio::time::timeout(REPORT_TIMEOUT, stored.wait_for(is_current)).await, Ok(Ok(_)));
        if !is_stored {
            return Err(VolumeError("the masters have not confirmed the node's report on fenced volumes".to_owned()));
        }
        Ok(())
    }

    fn lease(&self, pods: &dyn Pods) -> NodeLease {
        let lease = pods.lease();
        let epoch = lease.admits(lease.epoch, raftsman_sys::boottime()).then_some(lease.epoch);
        NodeLease { boot_id: self.boot_id.clone(), epoch }
    }

    /// The current epoch, if a leader has granted the pod in it.
    fn granted_epoch(&self, fencing: &PodFencing) -> Result<Epoch, VolumeError> {
        let lease = self.lease(fencing.pods.as_ref());
        let number = fencing.granted_epoch.filter(|epoch| Some(*epoch) == lease.epoch).ok_or_else(|| {
            VolumeError("the volume may have moved to another node; waiting for a leader's fencing grant".to_owned())
        })?;
        Ok(Epoch { boot_id: lease.boot_id, number })
    }

    /// The records of the same volume as `record`, each with its pod's UID.
    fn users(&self, record: &Record) -> Vec<(String, Record)> {
        let mut all = self.records.all();
        all.retain(|(_, other)| other.driver_name == record.driver_name && other.volume_handle == record.volume_handle);
        all
    }

    fn record(&self, uid: &str, volume: &str) -> Option<Record> {
        self.records.for_pod(uid).into_iter().find(|record| record.volume == volume)
    }

    fn set_coverage(&self, uid: &str, record: &Record, fencing: Option<Coverage>) -> Result<(), VolumeError> {
        self.records.save(uid, &Record { fencing, ..record.clone() })?;
        self.notify();
        Ok(())
    }

    /// Saves a pod's record, and returns once the driver may mount the volume. The caller holds the volume's lock.
    pub(super) async fn prepare_mount(
        &self,
        volume: &CsiVolume,
        (uid, record): (&str, &Record),
        fencing: &PodFencing,
    ) -> Result<(), VolumeError> {
        let users = self.users(record);
        let own = self.record(uid, &record.volume);
        let own = own.map_or_else(|| Coverage::initial(volume, fencing.is_fenced), |own| own.fencing);
        let all: Vec<Coverage> = users.iter().filter_map(|(_, user)| user.fencing.clone()).collect();
        match plan_mount(own, fencing.is_fenced, &all, &self.lease(fencing.pods.as_ref())) {
            MountPlan::Blocked => Err(shut_down_error()),
            MountPlan::Keep(coverage) => self.set_coverage(uid, record, Some(coverage)),
            MountPlan::Fenced => {
                self.granted_epoch(fencing)?;
                self.set_coverage(uid, record, Some(Coverage::Pending))?;
                // The Node may still list an earlier mount of the volume.
                self.store_report().await?;
                self.granted_epoch(fencing).map(drop)
            }
            MountPlan::Unfenced(coverage) => {
                self.exclude(&users, SHARED_WITH_UNFENCED, fencing.pods.as_ref()).await?;
                self.set_coverage(uid, record, coverage)
            }
        }
    }

    /// Fails unless the driver may be called for a volume that the pod has mounted. The caller holds the volume's lock.
    pub(super) fn check_mounted(&self, uid: &str, volume: &str, pods: &dyn Pods) -> Result<(), VolumeError> {
        let record = self.record(uid, volume).ok_or_else(|| VolumeError("the volume is not mounted".to_owned()))?;
        match record.fencing {
            Some(coverage) if !coverage.allows_calls(&self.lease(pods)) => {
                Err(VolumeError("the volume is not fenced under the node's current lease".to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Hands the pod's mounted volumes to its supervisor. Call before each container starts. Returns the outcome for
    /// each volume of a driver with volume fencing.
    ///
    /// # Errors
    ///
    /// The pod has no grant, or the supervisor or the masters do not respond.
    pub async fn fence_volumes(
        &self,
        uid: &str,
        fencing: &PodFencing,
    ) -> Result<Vec<(String, FencingOutcome)>, VolumeError> {
        let mut outcomes = Vec::new();
        for record in self.records.for_pod(uid).into_iter().filter(|record| record.fencing.is_some()) {
            let _guard = self.lock_volume(&record.driver_name, &record.volume_handle).await;
            let Some(record) = self.record(uid, &record.volume) else { continue };
            let outcome = match &record.fencing {
                Some(Coverage::Excluded(reason)) => FencingOutcome::Unfenced(reason.clone()),
                Some(coverage) if coverage.is_shut_down(&self.lease(fencing.pods.as_ref())) => FencingOutcome::ShutDown,
                Some(Coverage::Listed(epoch)) if epoch.boot_id == self.boot_id => FencingOutcome::Fenced,
                _ => self
                    .fence_volume(uid, &record, fencing)
                    .await
                    .map_err(|error| VolumeError(format!("failed to fence volume {:?}: {error}", record.volume)))?,
            };
            outcomes.push((record.volume, outcome));
        }
        Ok(outcomes)
    }

    async fn fence_volume(
        &self,
        uid: &str,
        record: &Record,
        fencing: &PodFencing,
    ) -> Result<FencingOutcome, VolumeError> {
        let (users, target) = (self.users(record), self.kubelet.remap(&record.target_path));
        let inspected_users = users.clone();
        let inspect = move || file_system::inspect(&target, &inspected_users).map_err(|e| VolumeError::io(&target, e));
        let found = try_catch_blocking(inspect)
            .await
            .map_err(|panic| VolumeError(panic.record("pod-worker", "examining a file system").to_string()))??;
        let reason = match found {
            FileSystem::ShutDown => return Ok(FencingOutcome::ShutDown),
            FileSystem::Unsuitable(reason) => reason,
            FileSystem::Exclusive(_) if !fencing.is_fenced => POD_NOT_FENCED.to_owned(),
            FileSystem::Exclusive(_) if !users.iter().all(|(_, user)| is_fencing(user)) => {
                SHARED_WITH_UNFENCED.to_owned()
            }
            FileSystem::Exclusive(volume) => {
                let epoch = self.granted_epoch(fencing)?;
                self.set_coverage(uid, record, Some(Coverage::Unlisted(epoch.clone())))?;
                if !fencing.pods.fence_volume(uid, epoch.number, &volume).await.map_err(runtime_error)? {
                    self.set_coverage(uid, record, record.fencing.clone())?;
                    return Err(VolumeError("the node's fencing lease has expired".to_owned()));
                }
                self.set_coverage(uid, record, Some(Coverage::Listed(epoch)))?;
                return Ok(FencingOutcome::Fenced);
            }
        };
        self.exclude(&users, &reason, fencing.pods.as_ref()).await?;
        Ok(FencingOutcome::Unfenced(reason))
    }

    /// Takes a pod's volumes back from its supervisor, so that they can be unmounted cleanly. Call before the
    /// supervisor is stopped.
    ///
    /// # Errors
    ///
    /// The masters or the supervisor do not respond.
    pub async fn unfence_volumes(&self, uid: &str, pods: &dyn Pods) -> Result<(), VolumeError> {
        for record in self.records.for_pod(uid).into_iter().filter(is_fencing) {
            let _guard = self.lock_volume(&record.driver_name, &record.volume_handle).await;
            let Some(record) = self.record(uid, &record.volume).filter(is_fencing) else { continue };
            self.unlist(uid, &record)?;
            self.store_report().await?;
            let coverage = match self.take_back(uid, &record, pods).await? {
                true => Coverage::Pending,
                // No lease has epoch 0, so the record keeps other pods off the file system until it is unmounted.
                false => Coverage::Unlisted(Epoch { boot_id: self.boot_id.clone(), number: 0 }),
            };
            self.set_coverage(uid, &record, Some(coverage))?;
        }
        Ok(())
    }

    /// Ends the fencing of a volume for all its `users`.
    async fn exclude(&self, users: &[(String, Record)], reason: &str, pods: &dyn Pods) -> Result<(), VolumeError> {
        let fencing: Vec<&(String, Record)> = users.iter().filter(|user| is_fencing(&user.1)).collect();
        if fencing.is_empty() {
            return Ok(());
        }
        for (uid, record) in &fencing {
            self.unlist(uid, record)?;
        }
        self.store_report().await?;
        for (uid, record) in fencing {
            if !self.take_back(uid, record, pods).await? {
                return Err(shut_down_error());
            }
            self.set_coverage(uid, record, Some(Coverage::Excluded(reason.to_owned())))?;
        }
        Ok(())
    }

    fn unlist(&self, uid: &str, record: &Record) -> Result<(), VolumeError> {
        match &record.fencing {
            Some(Coverage::Listed(epoch)) => self.set_coverage(uid, record, Some(Coverage::Unlisted(epoch.clone()))),
            _ => Ok(()),
        }
    }

    /// Makes the pod's supervisor forget a volume. Returns false if the volume has been shut down.
    async fn take_back(&self, uid: &str, record: &Record, pods: &dyn Pods) -> Result<bool, VolumeError> {
        let lease = self.lease(pods);
        match &record.fencing {
            Some(coverage) if coverage.is_shut_down(&lease) => Ok(false),
            Some(coverage) if coverage.epoch(&lease).is_some() => {
                let target = self.kubelet.remap(&record.target_path);
                let mount_point = file_system::resolve(&target).map_err(|error| VolumeError::io(&target, error))?;
                pods.unfence_volume(uid, &mount_point).await.map_err(runtime_error)
            }
            _ => Ok(true),
        }
    }
}

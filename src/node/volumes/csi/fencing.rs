//! Volume fencing in the agent: hands a fenced pod's volumes to its supervisor, and reports them to the masters.
//!
//! Once the node's lease has expired, the leader detaches the volumes that the Node lists as fenced. A volume is
//! therefore listed only after a supervisor has accepted it, and stays with that supervisor until the Node shows a
//! report that no longer depends on it. [`raftsman_api::fencing`] has the safety argument.
//!
//! A raw block volume is not fenced, nor is a file system that the node has also mounted for something else. That is
//! checked in the agent's mount namespace, when the pod's first container starts and when another CSI volume is
//! mounted. A node that is lost before that start keeps the volume for the usual six minutes.
//!
//! When an unfenced pod needs a fenced volume, the node first ends the volume's fencing, which requires a leader. The
//! volume is fenced again after all these pods have been replaced. If the `VolumeAttachment` of a fenced volume in use
//! is deleted, it is created again only after the pod has ended.
//!
//! When the host shuts down, the file system is flushed and shut down too, and the next mount replays its journal. A
//! graceful node shutdown waits up to 60 s for that flush, after all pods have stopped. Without it, the flush begins
//! when the first of the volume's pods has stopped, and the host does not wait.
//!
//! Admission webhooks and policies see only the removal of the Node's report, not its updates.

use super::drivers::CsiDrivers;
use super::fencing_state::{Epoch, FencingState, MountPlan, NodeLease, POD_NOT_FENCED, plan_mount};
use super::file_system;
use super::file_system::FileSystem;
use super::record::{Record, UnreadableRecord};
use super::volume::CsiVolume;
use crate::{CsiError, FencingError, VolumeError};
use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::VolumeFencingReport;
use raftsman_runtime::interface::{Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// How long one attempt waits for the masters to store a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A file system that takes longer to examine or shut down is considered unresponsive.
const FILE_SYSTEM_TIMEOUT: Duration = Duration::from_secs(10);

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

fn is_fencing(record: &Record) -> bool {
    record.fencing.as_ref().is_some_and(FencingState::is_fencing)
}

/// Accesses the file system at `target` on a blocking thread.
async fn access<T: Send + 'static>(
    target: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, VolumeError> {
    let work = try_catch_blocking(move || work(&target).map_err(|error| VolumeError::io(&target, error)));
    match tokio::time::timeout(FILE_SYSTEM_TIMEOUT, work).await {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(panic.record("pod-worker", "accessing a fenced volume").into()),
        Err(_) => Err(FencingError::Unresponsive.into()),
    }
}

impl CsiDrivers {
    /// The report for the Node; `None` if no volume's driver has volume fencing. Blocks.
    ///
    /// It is never partial: the masters would take a volume that it omits for one that cannot have been shut down.
    ///
    /// # Errors
    ///
    /// A record cannot be read.
    pub fn fencing_report(&self) -> Result<Option<VolumeFencingReport>, VolumeError> {
        // Read the serial first: the report then includes every change made before it was issued.
        let serial = self.serials.current.load(SeqCst);
        let mut report = VolumeFencingReport { serial, ..VolumeFencingReport::default() };

        for (_, record) in self.records.all()? {
            let name = CsiVolume::unique_name(&record.driver_name, &record.volume_handle);
            match record.fencing {
                Some(FencingState::Reported(epoch)) if epoch.boot_id == self.boot_id => {
                    report.fenced.insert(name);
                }
                Some(FencingState::Registered(epoch)) if epoch.boot_id == self.boot_id => {
                    report.withdrawn.insert(name);
                }
                Some(FencingState::Excluded(reason)) => {
                    report.unfenced.insert(name, reason);
                }
                _ => {}
            }
        }

        let initial = VolumeFencingReport { serial: self.serials.first, ..VolumeFencingReport::default() };
        Ok((report != initial).then_some(report))
    }

    /// Records the report in the Node that the masters have stored.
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
            return Err(FencingError::ReportUnconfirmed.into());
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
        let number =
            fencing.granted_epoch.filter(|epoch| Some(*epoch) == lease.epoch).ok_or(FencingError::NotGranted)?;
        Ok(Epoch { boot_id: lease.boot_id, number })
    }

    /// All records that can be read. Fails if another may be of the same volume as `record`, or of its file system.
    fn records_around(&self, record: &Record) -> Result<Vec<(String, Record)>, VolumeError> {
        let may_be_related = |other: &UnreadableRecord| {
            let may_share_file_system = |path: &PathBuf| {
                let is_same = file_system::is_same(&self.kubelet.remap(path), &other.mount_point);
                is_same.unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
            };

            // The name of an inline volume is unique only within its pod.
            (record.is_persistent() && other.volume == record.volume)
                || record.staging_path.iter().chain([&record.target_path]).any(may_share_file_system)
        };

        self.records.readable(&may_be_related)
    }

    /// The records of the same volume as `record`, each with its pod's UID.
    fn users(&self, record: &Record) -> Result<Vec<(String, Record)>, VolumeError> {
        let mut all = self.records_around(record)?;
        all.retain(|(_, other)| other.driver_name == record.driver_name && other.volume_handle == record.volume_handle);
        Ok(all)
    }

    fn record(&self, uid: &str, volume: &str) -> Result<Option<Record>, VolumeError> {
        Ok(self.records.for_pod(uid)?.into_iter().find(|record| record.volume == volume))
    }

    fn set_state(&self, uid: &str, record: &Record, fencing: Option<FencingState>) -> Result<(), VolumeError> {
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
        let users = self.users(record)?;
        let own = self.record(uid, &record.volume)?;
        let own = own.map_or_else(|| FencingState::initial(volume, fencing.is_fenced), |own| own.fencing);
        let all: Vec<FencingState> = users.iter().filter_map(|(_, user)| user.fencing.clone()).collect();

        match plan_mount(own, fencing.is_fenced, &all, &self.lease(fencing.pods.as_ref())) {
            MountPlan::Blocked => Err(FencingError::ShutDownInUse.into()),
            MountPlan::Keep(state) => self.set_state(uid, record, Some(state)),
            MountPlan::Fenced => {
                self.granted_epoch(fencing)?;
                self.set_state(uid, record, Some(FencingState::Pending))?;
                // The Node may still list an earlier mount of the volume.
                self.store_report().await?;
                self.granted_epoch(fencing).map(drop)
            }
            MountPlan::Unfenced(state) => {
                self.exclude(&users, SHARED_WITH_UNFENCED, fencing.pods.as_ref()).await?;
                self.set_state(uid, record, state)
            }
        }
    }

    /// Fails unless the driver may be called for a volume that the pod has mounted. The caller holds the volume's lock.
    pub(super) fn check_mounted(&self, uid: &str, volume: &str, pods: &dyn Pods) -> Result<(), VolumeError> {
        let record = self.record(uid, volume)?.ok_or(CsiError::NotMounted)?;
        match record.fencing {
            Some(state) if !state.allows_calls(&self.lease(pods)) => Err(FencingError::NotUnderCurrentLease.into()),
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
        for record in self.records.for_pod(uid)?.into_iter().filter(|record| record.fencing.is_some()) {
            let _guard = self.lock_volume(&record.driver_name, &record.volume_handle).await;
            let Some(record) = self.record(uid, &record.volume)? else { continue };

            let outcome = match &record.fencing {
                Some(FencingState::Excluded(reason)) => FencingOutcome::Unfenced(reason.clone()),
                Some(state) if state.is_shut_down(&self.lease(fencing.pods.as_ref())) => FencingOutcome::ShutDown,
                Some(FencingState::Reported(epoch)) if epoch.boot_id == self.boot_id => FencingOutcome::Fenced,
                _ => self
                    .fence_volume(uid, &record, fencing)
                    .await
                    .map_err(|error| VolumeError::Fence { volume: record.volume.clone(), source: Box::new(error) })?,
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
        let users = self.users(record)?;
        let target = self.kubelet.remap(&record.target_path);
        let inspected_users = users.clone();
        let inspected = access(target, move |target| file_system::inspect(target, &inspected_users)).await?;

        let reason = match inspected {
            FileSystem::ShutDown => return Ok(FencingOutcome::ShutDown),
            FileSystem::Unsuitable(reason) => reason,
            FileSystem::Exclusive(_) if !fencing.is_fenced => POD_NOT_FENCED.to_owned(),
            FileSystem::Exclusive(_) if !users.iter().all(|(_, user)| is_fencing(user)) => {
                SHARED_WITH_UNFENCED.to_owned()
            }
            FileSystem::Exclusive(volume) => {
                let epoch = self.granted_epoch(fencing)?;
                self.set_state(uid, record, Some(FencingState::Registered(epoch.clone())))?;
                match fencing.pods.fence_volume(uid, epoch.number, &volume).await {
                    Ok(true) => {
                        self.set_state(uid, record, Some(FencingState::Reported(epoch)))?;
                        return Ok(FencingOutcome::Fenced);
                    }
                    Ok(false) => return Err(FencingError::LeaseExpired.into()),
                    // The supervisor has changed nothing.
                    Err(RuntimeError::Invalid(error)) => {
                        self.set_state(uid, record, record.fencing.clone())?;
                        format!("its pod's supervisor rejected it: {error}")
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        };

        self.exclude(&users, &reason, fencing.pods.as_ref()).await?;
        Ok(FencingOutcome::Unfenced(reason))
    }

    /// Unregisters a pod's volumes from its supervisor, so that they can be unmounted cleanly. Call before the
    /// supervisor is stopped.
    ///
    /// # Errors
    ///
    /// The masters or the supervisor do not respond.
    pub async fn unfence_volumes(&self, uid: &str, pods: &dyn Pods) -> Result<(), VolumeError> {
        for record in self.records.for_pod(uid)?.into_iter().filter(is_fencing) {
            let _guard = self.lock_volume(&record.driver_name, &record.volume_handle).await;
            let Some(record) = self.record(uid, &record.volume)?.filter(is_fencing) else { continue };

            self.withdraw(uid, &record)?;
            self.store_report().await?;

            // No lease has epoch 0, so this state keeps other pods off the file system until it is unmounted.
            let shut_down = Some(FencingState::Registered(Epoch { boot_id: self.boot_id.clone(), number: 0 }));
            if self.unregister(uid, &record, pods).await? {
                self.set_state(uid, &record, Some(FencingState::Pending))?;
            } else if record.fencing != shut_down {
                self.ensure_shut_down(&record).await?;
                self.set_state(uid, &record, shut_down)?;
            }
        }

        Ok(())
    }

    /// Shuts down a file system that its supervisor has failed to, so that it is not flushed by the unmount.
    async fn ensure_shut_down(&self, record: &Record) -> Result<(), VolumeError> {
        let users = self.users(record)?;
        let target = self.kubelet.remap(&record.target_path);
        access(target, move |target| match file_system::inspect(target, &users)? {
            FileSystem::Exclusive(volume) => raftsman_runtime::shut_down_volume(&volume),
            FileSystem::ShutDown | FileSystem::Unsuitable(_) => Ok(()),
        })
        .await
    }

    /// Whether the epoch in which one of the pod's volumes was fenced is known to have ended. A record that cannot be
    /// read is no reason to stop a pod, and fails the next use of its volume.
    pub fn has_shut_down_volume(&self, uid: &str, pods: &dyn Pods) -> bool {
        let lease = self.lease(pods);
        let is_shut_down = |record: &Record| record.fencing.as_ref().is_some_and(|state| state.is_shut_down(&lease));

        self.records.for_pod(uid).is_ok_and(|records| records.iter().any(is_shut_down))
    }

    /// Those of the records that are fenced in the current epoch.
    fn fenced_records(&self, records: impl Iterator<Item = Record>, pods: &dyn Pods) -> Vec<Record> {
        let lease = self.lease(pods);
        let records = records.filter(is_fencing);
        records.filter(|record| record.fencing.as_ref().is_some_and(|state| state.allows_calls(&lease))).collect()
    }

    /// The mount points of the volumes that are fenced in the current epoch, to flush them at a shutdown. A pod whose
    /// records cannot be read is logged and skipped, so that the other pods' volumes are still flushed.
    pub fn fenced_mount_points(&self, pods: &dyn Pods) -> Vec<PathBuf> {
        let log = |error: &VolumeError| tracing::warn!(%error, "failed to list fenced volumes; some are not flushed");

        let uids = self.records.uids().inspect_err(log).unwrap_or_default();
        let records = uids.iter().flat_map(|uid| self.records.for_pod(uid).inspect_err(log).unwrap_or_default());

        self.fenced_records(records, pods).iter().map(|record| self.kubelet.remap(&record.target_path)).collect()
    }

    /// Ends the fencing of other volumes whose file system a newly published volume shares. The caller holds no lock.
    pub(super) async fn exclude_aliases(&self, published: &Record, pods: &dyn Pods) -> Result<(), VolumeError> {
        let target = self.kubelet.remap(&published.target_path);
        for other in self.fenced_records(self.records_around(published)?.into_iter().map(|(_, record)| record), pods) {
            if (&other.driver_name, &other.volume_handle) == (&published.driver_name, &published.volume_handle) {
                continue;
            }

            let reason = match file_system::is_same(&target, &self.kubelet.remap(&other.target_path)) {
                Ok(true) => format!("volume {:?} shares its file system", published.volume),
                Ok(false) => continue,
                // Nothing is mounted at a path that does not exist.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => format!("volume {:?} may share its file system: {error}", published.volume),
            };

            let _guard = self.lock_volume(&other.driver_name, &other.volume_handle).await;
            self.exclude(&self.users(&other)?, &reason, pods).await?;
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
            self.withdraw(uid, record)?;
        }
        if let Err(error) = self.store_report().await {
            // The supervisors still have the volume, and the caller may never retry.
            for (uid, record) in fencing {
                self.set_state(uid, record, record.fencing.clone())?;
            }
            return Err(error);
        }

        for (uid, record) in fencing {
            if !self.unregister(uid, record, pods).await? {
                return Err(FencingError::ShutDownInUse.into());
            }
            self.set_state(uid, record, Some(FencingState::Excluded(reason.to_owned())))?;
        }

        Ok(())
    }

    fn withdraw(&self, uid: &str, record: &Record) -> Result<(), VolumeError> {
        match &record.fencing {
            Some(FencingState::Reported(epoch)) => {
                self.set_state(uid, record, Some(FencingState::Registered(epoch.clone())))
            }
            _ => Ok(()),
        }
    }

    /// Makes the pod's supervisor forget a volume. Returns false if the volume has been shut down.
    async fn unregister(&self, uid: &str, record: &Record, pods: &dyn Pods) -> Result<bool, VolumeError> {
        let lease = self.lease(pods);
        match &record.fencing {
            Some(state) if state.is_shut_down(&lease) => Ok(false),
            Some(state) if state.epoch(&lease).is_some() => {
                let target = self.kubelet.remap(&record.target_path);
                let mount_point = file_system::resolve(&target).map_err(|error| VolumeError::io(&target, error))?;
                pods.unfence_volume(uid, &mount_point).await.map_err(VolumeError::Runtime)
            }
            _ => Ok(true),
        }
    }
}

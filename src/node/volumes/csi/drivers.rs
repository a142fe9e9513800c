//! The registry of this node's CSI drivers.

use super::driver::Driver;
use super::fencing::ReportSerials;
use super::record::Records;
use super::volume::{CsiVolume, StringMap};
use crate::{CsiError, VolumeError};
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use parking_lot::{Mutex, RwLock};
use raftsman_node_host::KubeletDir;
use raftsman_util::keyed_locks::KeyedLocks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};

/// How long a starting agent may take to scan all registration sockets.
const INITIAL_SCAN_TIMEOUT: Duration = Duration::from_secs(20);

/// The registered CSI drivers, and the records of the volumes that they have published.
pub struct CsiDrivers {
    pub(super) kubelet: KubeletDir,
    pub(super) records: Records,
    registered: RwLock<BTreeMap<String, Arc<Driver>>>,
    /// Whether every socket has been scanned once.
    pub(super) scanned: watch::Sender<bool>,
    /// Incremented when the drivers or the volumes in use change.
    changes: watch::Sender<u64>,
    /// Serializes the operations on each volume.
    volume_locks: KeyedLocks<String>,
    /// UIDs of deleted pods whose volumes are being torn down.
    pub(super) cleanups: Mutex<BTreeSet<String>>,
    pub(super) boot_id: String,
    pub(super) serials: ReportSerials,
}

impl CsiDrivers {
    pub fn new(kubelet: KubeletDir) -> Self {
        Self {
            records: Records::new(kubelet.clone()),
            kubelet,
            registered: RwLock::default(),
            scanned: watch::Sender::new(false),
            changes: watch::Sender::new(0),
            volume_locks: KeyedLocks::default(),
            cleanups: Mutex::default(),
            boot_id: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned(),
            serials: ReportSerials::default(),
        }
    }

    /// Watches for changes of the drivers or of the volumes in use.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Signals a change that affects what is reported to the masters.
    pub fn notify(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Registers a driver, replacing any of the same name.
    pub(super) fn add(&self, driver: Driver) {
        self.registered.write().insert(driver.name.clone(), Arc::new(driver));
        self.notify();
    }

    /// Deregisters a driver whose socket is gone.
    pub(super) fn remove(&self, name: &str) {
        self.registered.write().remove(name);
        self.notify();
    }

    pub(super) fn all(&self) -> Vec<Arc<Driver>> {
        self.registered.read().values().cloned().collect()
    }

    /// Updates a driver's volume limit, unless the driver has been replaced.
    pub(super) fn set_max_volumes(&self, driver: &Arc<Driver>, max_volumes: i64) {
        let mut registered = self.registered.write();
        if let Some(current) = registered.get_mut(&driver.name).filter(|current| Arc::ptr_eq(current, driver)) {
            *current = Arc::new(driver.with_max_volumes(max_volumes));
            drop(registered);
            self.notify();
        }
    }

    pub fn get(&self, name: &str) -> Option<Arc<Driver>> {
        self.registered.read().get(name).cloned()
    }

    /// Waits until every socket has been scanned once, or until the timeout.
    pub async fn wait_for_initial_scan(&self) {
        let mut scanned = self.scanned.subscribe();
        let _ = tokio::time::timeout(INITIAL_SCAN_TIMEOUT, scanned.wait_for(|scanned| *scanned)).await;
    }

    /// Looks up a driver, first waiting for the initial scan.
    pub(super) async fn find(&self, name: &str) -> Result<Arc<Driver>, VolumeError> {
        self.wait_for_initial_scan().await;
        let missing = || CsiError::NotRegistered { driver: name.to_owned() }.into();
        self.get(name).ok_or_else(missing)
    }

    /// Acquires the lock of a volume.
    pub(super) async fn lock_volume(&self, driver: &str, handle: &str) -> OwnedMutexGuard<()> {
        self.volume_locks.lock(CsiVolume::unique_name(driver, handle)).await
    }

    /// Builds the node's CSINode object.
    pub fn csi_node(&self) -> CSINode {
        let registered = self.registered.read();
        let drivers = registered.values().map(|driver| {
            let keys: Vec<String> = driver.topology.keys().cloned().collect();
            let max_volumes = i32::try_from(driver.max_volumes).unwrap_or(i32::MAX);
            CSINodeDriver {
                name: driver.name.clone(),
                node_id: driver.node_id.clone(),
                allocatable: (max_volumes > 0).then_some(VolumeNodeResources { count: Some(max_volumes) }),
                topology_keys: Some(keys).filter(|keys| !keys.is_empty()),
            }
        });

        CSINode { spec: CSINodeSpec { drivers: drivers.collect() }, ..CSINode::default() }
    }

    /// Returns the drivers' topology labels, and the JSON map of their node IDs.
    pub fn labels(&self) -> (StringMap, Option<String>) {
        let registered = self.registered.read();
        let labels = registered.values().flat_map(|driver| driver.topology.clone()).collect();
        let ids: BTreeMap<&String, &String> =
            registered.values().map(|driver| (&driver.name, &driver.node_id)).collect();
        (labels, (!ids.is_empty()).then(|| serde_json::to_string(&ids).ok()).flatten())
    }

    /// Whether the pod may have volumes that have not been torn down.
    pub fn has_volumes(&self, uid: &str) -> bool {
        self.records.may_exist(uid)
    }

    /// Returns the node's `status.volumesInUse`. Blocks.
    ///
    /// # Errors
    ///
    /// A record cannot be read.
    pub fn in_use(&self) -> Result<Vec<String>, VolumeError> {
        let all = self.records.all()?.into_iter().filter(|(_, record)| record.is_persistent());
        let names: BTreeSet<String> =
            all.map(|(_, record)| CsiVolume::unique_name(&record.driver_name, &record.volume_handle)).collect();
        Ok(names.into_iter().collect())
    }
}

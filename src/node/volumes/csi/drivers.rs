//! The drivers of this node.

use super::driver::Driver;
use super::record::Records;
use super::volume::{CsiVolume, Texts};
use crate::devices::Devices;
use crate::volumes::VolumeError;
use crate::volumes::kubelet::KubeletDir;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};

/// An agent that has just begun has looked at all sockets by then.
const FIRST_LOOK: Duration = Duration::from_secs(20);

/// The drivers that have registered, and what they are asked for.
pub struct Drivers {
    pub(super) kubelet: KubeletDir,
    /// Drivers of devices register at the same place.
    pub(crate) devices: Arc<Devices>,
    pub(super) records: Records,
    known: RwLock<BTreeMap<String, Arc<Driver>>>,
    /// Every socket was looked at once.
    pub(super) looked: watch::Sender<bool>,
    /// Counts changes of drivers, and of the volumes that are in use.
    news: watch::Sender<u64>,
    /// Volumes that are being worked at.
    busy: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Pods that are gone and whose volumes are being taken back.
    pub(super) tidied: Mutex<BTreeSet<String>>,
}

impl Drivers {
    /// None yet.
    pub fn new(kubelet: KubeletDir) -> Self {
        Self {
            devices: Arc::new(Devices::new(kubelet.root())),
            records: Records::new(kubelet.clone()),
            kubelet,
            known: RwLock::default(),
            looked: watch::Sender::new(false),
            news: watch::Sender::new(0),
            busy: Mutex::default(),
            tidied: Mutex::default(),
        }
    }

    /// Tells when drivers have come or gone, or other volumes are in use.
    pub fn news(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }

    /// Something has changed that the masters are to hear of, or that says what they are to hear.
    pub fn tell(&self) {
        self.news.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// A driver has registered, in the place of an earlier one of its name.
    pub(super) fn add(&self, driver: Driver) {
        self.known.write().insert(driver.name.clone(), Arc::new(driver));
        self.tell();
    }

    /// A driver's socket is gone.
    pub(super) fn remove(&self, name: &str) {
        self.known.write().remove(name);
        self.tell();
    }

    /// All that are here.
    pub(super) fn all(&self) -> Vec<Arc<Driver>> {
        self.known.read().values().cloned().collect()
    }

    /// A driver takes so many volumes now, unless another one has taken its place.
    pub(super) fn recounted(&self, driver: &Arc<Driver>, most: i64) {
        let mut known = self.known.write();
        if let Some(held) = known.get_mut(&driver.name).filter(|held| Arc::ptr_eq(held, driver)) {
            *held = Arc::new(driver.taking(most));
            drop(known);
            self.tell();
        }
    }

    /// The driver of this name, if it is here.
    pub fn get(&self, name: &str) -> Option<Arc<Driver>> {
        self.known.read().get(name).cloned()
    }

    /// Waits until every socket was looked at once, or for as long as that may take.
    pub async fn looked_around(&self) {
        let mut looked = self.looked.subscribe();
        let _ = tokio::time::timeout(FIRST_LOOK, looked.wait_for(|looked| *looked)).await;
    }

    /// The driver of this name. An agent that has just begun looks around first.
    pub(super) async fn find(&self, name: &str) -> Result<Arc<Driver>, VolumeError> {
        self.looked_around().await;
        let missing = || VolumeError(format!("driver name {name} not found in the list of registered CSI drivers"));
        self.get(name).ok_or_else(missing)
    }

    /// Waits until nobody else works at this volume.
    pub(super) async fn alone(&self, driver: &str, handle: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut busy = self.busy.lock();
            busy.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(busy.entry(CsiVolume::unique_name(driver, handle)).or_default())
        };
        lock.lock_owned().await
    }

    /// What the masters are to show of the node's drivers.
    pub fn csi_node(&self) -> CSINode {
        let known = self.known.read();
        let drivers = known.values().map(|driver| {
            let keys: Vec<String> = driver.topology.keys().cloned().collect();
            let most = i32::try_from(driver.most).unwrap_or(i32::MAX);
            CSINodeDriver {
                name: driver.name.clone(),
                node_id: driver.node_id.clone(),
                allocatable: (most > 0).then_some(VolumeNodeResources { count: Some(most) }),
                topology_keys: Some(keys).filter(|keys| !keys.is_empty()),
            }
        });
        CSINode { spec: CSINodeSpec { drivers: drivers.collect() }, ..CSINode::default() }
    }

    /// Labels that drivers give the node, and what each calls it, as JSON.
    pub fn labels(&self) -> (Texts, Option<String>) {
        let known = self.known.read();
        let labels = known.values().flat_map(|driver| driver.topology.clone()).collect();
        let ids: BTreeMap<&String, &String> = known.values().map(|driver| (&driver.name, &driver.node_id)).collect();
        (labels, (!ids.is_empty()).then(|| serde_json::to_string(&ids).ok()).flatten())
    }

    /// Volumes that drivers have here (`status.volumesInUse`). Blocks.
    pub fn in_use(&self) -> Vec<String> {
        let all = self.records.all().into_iter().filter(|(_, record)| record.volume_lifecycle_mode == "Persistent");
        let names: BTreeSet<String> =
            all.map(|(_, record)| CsiVolume::unique_name(&record.driver_name, &record.volume_handle)).collect();
        names.into_iter().collect()
    }
}

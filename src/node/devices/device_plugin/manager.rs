//! Allocates the devices of plugins to containers. A slow plugin delays only the pods that request its resource.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/devicemanager/manager.go`.

use super::allocation::{Allocation, Candidates, Injection, extended_limits};
use super::checkpoint::Checkpoint;
use super::client::PluginClient;
use super::inventory::{NumaNodes, Resource};
use crate::{DeviceError, PluginError, UnreadableCheckpoint};
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use parking_lot::Mutex;
use raftsman_apimachinery::quantity::Quantity as Amount;
use raftsman_node_host::KubeletDir;
use raftsman_node_objects::pod::{ContainerKind, Containers};
use raftsman_util::keyed_locks::KeyedLocks;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

const SOCKET_DIR: &str = "device-plugins";

/// Resource name, device ID and topology.
type DeviceInfo = (String, String, NumaNodes);

pub(super) struct State {
    /// By resource name.
    pub resources: BTreeMap<String, Resource>,
    allocations: Vec<Allocation>,
}

/// Manages the device plugins of this node and the devices that they provide.
pub struct DevicePluginManager {
    kubelet: KubeletDir,
    /// Holds the sockets and the checkpoint.
    pub(super) dir: PathBuf,
    boot: String,
    pub(super) state: Mutex<State>,
    pub(super) changes: watch::Sender<()>,
    /// Serializes allocations, by resource name.
    resource_locks: KeyedLocks<String>,
    /// Keeps an older checkpoint from overwriting a newer one.
    checkpoint_lock: Arc<tokio::sync::Mutex<()>>,
    /// Whether the checkpoint was loaded. If not, any device may be in use, so none is allocated.
    loaded: Result<(), UnreadableCheckpoint>,
}

fn describe(resource: &str, devices: &BTreeMap<String, NumaNodes>) -> Vec<DeviceInfo> {
    devices.iter().map(|(id, numa_nodes)| (resource.to_owned(), id.clone(), numa_nodes.clone())).collect()
}

/// In canonical form: 1000 is `1k`.
fn quantity(count: usize) -> Quantity {
    let text = count.to_string();
    Quantity(text.parse::<Amount>().map(|amount| amount.to_string()).unwrap_or(text))
}

impl DevicePluginManager {
    /// Creates the manager and loads its checkpoint under the kubelet directory. `boot` is the boot ID. Blocks.
    pub(crate) fn new(kubelet: &Path, boot: String) -> Self {
        let dir = kubelet.join(SOCKET_DIR);
        let checkpoint = Checkpoint::load(&dir, &boot);
        let loaded = checkpoint.as_ref().map(|_| ()).map_err(UnreadableCheckpoint::clone);
        let Checkpoint { resources, allocations, .. } = checkpoint.unwrap_or_default();
        let resources = resources.into_iter().map(|name| (name, Resource::default())).collect();

        Self {
            kubelet: KubeletDir::new(Some(kubelet.to_owned())),
            dir,
            boot,
            state: Mutex::new(State { resources, allocations }),
            changes: watch::Sender::new(()),
            resource_locks: KeyedLocks::default(),
            checkpoint_lock: Arc::default(),
            loaded,
        }
    }

    /// Watches for changes of the plugins and their devices, and for released devices.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Adds the plugins' resources to the Node's capacity and allocatable resources. A resource without a plugin is
    /// reported as 0, because the masters keep the last value of one that is left out.
    pub fn set_node_resources(&self, node: &mut Node) {
        let status = node.status.get_or_insert_default();
        let now = Instant::now();
        for (name, resource) in &self.state.lock().resources {
            status.capacity.get_or_insert_default().insert(name.clone(), quantity(resource.capacity(now)));
            status.allocatable.get_or_insert_default().insert(name.clone(), quantity(resource.healthy.len()));
        }
    }

    /// The Node to admit pods against. It lacks the plugins' resources that are at 0, as they are after a restart of the
    /// agent or the plugin, so that a pod that was scheduled just before waits instead of failing.
    pub fn node_for_admission<'a>(&self, node: &'a Node) -> Cow<'a, Node> {
        let allocatable = node.status.iter().flat_map(|status| status.allocatable.iter().flatten());
        let state = self.state.lock();
        let mut result = Cow::Borrowed(node);
        for (name, _) in allocatable.filter(|(name, amount)| amount.0 == "0" && state.resources.contains_key(*name)) {
            result.to_mut().status.get_or_insert_default().allocatable.get_or_insert_default().remove(name);
        }
        result
    }

    /// All healthy devices, whether allocated or not.
    pub(crate) fn healthy_devices(&self) -> Vec<DeviceInfo> {
        self.state.lock().resources.iter().flat_map(|(name, resource)| describe(name, &resource.healthy)).collect()
    }

    pub(crate) fn container_devices(&self, pod: &str, container: &str) -> Vec<DeviceInfo> {
        let state = self.state.lock();
        let own = state.allocations.iter().filter(|held| held.pod == pod && held.container == container);
        own.flat_map(|held| describe(&held.resource, &held.devices)).collect()
    }

    /// Allocates the container's devices unless it has them, and lets their plugins prepare its start. `uid` is the
    /// pod's UID on this node. Calls for one pod must not overlap.
    ///
    /// # Errors
    /// A plugin is not registered or has failed, or too few devices are free.
    pub async fn prepare(&self, uid: &str, pod: &Pod, container: &Container) -> Result<Vec<Injection>, DeviceError> {
        let mut injections = Vec::new();
        for (resource, count) in extended_limits(container) {
            self.loaded.clone()?;
            // Others may advertise an extended resource that has no devices.
            if !self.state.lock().resources.contains_key(&resource) {
                continue;
            }

            let request = Allocation {
                pod: uid.to_owned(),
                container: container.name.clone(),
                resource: resource.clone(),
                is_init: Containers::find(pod, &container.name).is_some_and(|(kind, _)| kind == ContainerKind::Init),
                ..Allocation::default()
            };
            let prepared = self.prepare_resource(request, count).await;
            injections.push(
                prepared
                    .map_err(|error| DeviceError::Resource { resource: resource.clone(), source: Box::new(error) })?,
            );
        }

        Ok(injections)
    }

    async fn prepare_resource(&self, request: Allocation, count: usize) -> Result<Injection, DeviceError> {
        let existing = self.state.lock().allocations.iter().find(|held| held.has_same_holder(&request)).cloned();
        let allocation = match existing {
            Some(allocation) => allocation,
            None => self.allocate(request, count).await?,
        };
        if allocation.needs_pre_start {
            let client = self.client(&allocation.resource)?;
            let ids = Vec::from_iter(allocation.devices.into_keys());
            client.pre_start(ids).await?;
        }
        Ok(allocation.injection)
    }

    fn client(&self, resource: &str) -> Result<PluginClient, DeviceError> {
        let state = self.state.lock();
        let connection = state.resources.get(resource).and_then(|resource| resource.connection.as_ref());
        let client = connection.map(|connection| connection.client.clone());
        client.ok_or(PluginError::ResourceNotRegistered.into())
    }

    async fn allocate(&self, mut allocation: Allocation, count: usize) -> Result<Allocation, DeviceError> {
        let _resource = self.resource_locks.lock(allocation.resource.clone()).await;
        let client = self.client(&allocation.resource)?;

        let (candidates, mut healthy) = {
            let state = self.state.lock();
            let name = &allocation.resource;
            let healthy = state.resources.get(name).map(|resource| resource.healthy.clone()).unwrap_or_default();
            (Candidates::new(&state.allocations, &healthy, &allocation.pod, name, count), healthy)
        };

        let available = candidates.all();
        if available.len() < count {
            return Err(DeviceError::TooFewDevices { requested: count, available: available.len() });
        }

        let preferred = match candidates.reused.len() < count {
            true => client.preferred(available, candidates.reused.clone(), count).await?,
            false => Vec::new(),
        };
        let selected = candidates.select(&preferred, count);
        allocation.devices = selected.iter().filter_map(|id| healthy.remove_entry(id)).collect();

        let response = client.allocate(selected).await?;
        allocation.injection = Injection::new(response, |path| self.kubelet.remap(path));
        allocation.needs_pre_start = client.options.pre_start_required;

        self.state.lock().allocations.push(allocation.clone());
        if let Err(error) = self.write_checkpoint().await {
            self.state.lock().allocations.retain(|held| !held.has_same_holder(&allocation));
            return Err(error);
        }

        Ok(allocation)
    }

    pub(crate) fn has_devices(&self, pod: &str) -> bool {
        self.state.lock().allocations.iter().any(|held| held.pod == pod)
    }

    /// Frees the devices of the pods, by UID, whose containers are gone.
    ///
    /// The checkpoint is not written: the next allocation writes it, and a restarted agent frees the same pods again.
    pub(crate) fn release(&self, is_gone: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let before = state.allocations.len();
        state.allocations.retain(|held| !is_gone(&held.pod));
        if state.allocations.len() != before {
            self.changes.send_replace(());
        }
    }

    pub(super) async fn write_checkpoint(&self) -> Result<(), DeviceError> {
        self.loaded.clone()?;
        let lock = Arc::clone(&self.checkpoint_lock).lock_owned().await;
        let checkpoint = {
            let state = self.state.lock();
            let resources = state.resources.keys().cloned().collect();
            Checkpoint { boot: self.boot.clone(), resources, allocations: state.allocations.clone() }
        };
        checkpoint.write(&self.dir, lock).await
    }
}

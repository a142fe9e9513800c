//! Selects the devices for a container. No I/O.

use super::inventory::NumaNodes;
use k8s_openapi::api::core::v1::Container;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_proto::device_plugin::ContainerAllocateResponse;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Annotations with this prefix list CDI device IDs, separated by commas.
const CDI_ANNOTATION_PREFIX: &str = "cdi.k8s.io/";

/// The devices of one resource that one container holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Allocation {
    /// The pod's UID.
    pub pod: String,
    pub container: String,
    pub resource: String,
    /// The container exits before the pod's next one starts, which may therefore use the same devices.
    pub is_init: bool,
    pub devices: BTreeMap<String, NumaNodes>,
    /// The plugin must be called before each start of the container.
    pub needs_pre_start: bool,
    pub injection: Injection,
}

impl Allocation {
    pub fn has_same_holder(&self, other: &Self) -> bool {
        self.pod == other.pod && self.container == other.container && self.resource == other.resource
    }
}

/// The environment variables, mounts and devices that a plugin adds to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Injection {
    pub env: BTreeMap<String, String>,
    /// Host path, container path, and whether the mount is read-only.
    pub mounts: Vec<(PathBuf, PathBuf, bool)>,
    /// Host path, container path and cgroup permissions.
    pub device_nodes: Vec<(PathBuf, PathBuf, String)>,
    pub cdi_ids: BTreeSet<String>,
}

impl Injection {
    /// `remap` converts a host path as the plugin knows it to its actual location.
    pub(super) fn new(response: ContainerAllocateResponse, remap: impl Fn(&Path) -> PathBuf) -> Self {
        let annotations = response.annotations.iter().filter(|(key, _)| key.starts_with(CDI_ANNOTATION_PREFIX));
        let annotated = annotations.flat_map(|(_, ids)| ids.split(',')).map(|id| id.trim().to_owned());
        let named = response.cdi_devices.into_iter().map(|device| device.name);
        let mounts = response.mounts.into_iter();
        let nodes = response.devices.into_iter();

        Self {
            env: response.envs.into_iter().collect(),
            mounts: mounts
                .map(|mount| (remap(Path::new(&mount.host_path)), PathBuf::from(mount.container_path), mount.read_only))
                .collect(),
            device_nodes: nodes
                .map(|node| (remap(Path::new(&node.host_path)), PathBuf::from(node.container_path), node.permissions))
                .collect(),
            cdi_ids: named.chain(annotated).filter(|id| !id.is_empty()).collect(),
        }
    }
}

/// The container's nonzero limits for resources with a domain, which a plugin may provide.
pub(super) fn extended_limits(container: &Container) -> Vec<(String, usize)> {
    let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
    limits
        .filter(|(name, _)| name.contains('/'))
        .filter_map(|(name, amount)| {
            let count = usize::try_from(amount.0.parse::<Quantity>().ok()?.value()).ok()?;
            (count > 0).then(|| (name.clone(), count))
        })
        .collect()
}

/// The devices from which a container's are selected.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Candidates {
    /// Devices of the pod's earlier init containers. They are always selected, because the scheduler counts them once.
    pub reused: Vec<String>,
    /// Healthy devices that no container holds.
    pub free: Vec<String>,
}

impl Candidates {
    pub fn new(
        allocations: &[Allocation],
        healthy: &BTreeMap<String, NumaNodes>,
        pod: &str,
        resource: &str,
        count: usize,
    ) -> Self {
        let mut of_own_init = BTreeSet::<String>::new();
        let mut in_use = BTreeSet::<String>::new();
        for allocation in allocations.iter().filter(|allocation| allocation.resource == resource) {
            let holder = if allocation.pod == pod && allocation.is_init { &mut of_own_init } else { &mut in_use };
            holder.extend(allocation.devices.keys().cloned());
        }

        let (mut reused, free): (Vec<String>, Vec<String>) =
            healthy.keys().filter(|id| !in_use.contains(*id)).cloned().partition(|id| of_own_init.contains(id));
        reused.truncate(count);
        Self { reused, free }
    }

    pub fn all(&self) -> Vec<String> {
        self.reused.iter().chain(&self.free).cloned().collect()
    }

    /// Selects `count` devices. The plugin's preference only orders the free devices.
    pub fn select(&self, preferred: &[String], count: usize) -> Vec<String> {
        let preferred: BTreeSet<&String> = preferred.iter().collect();
        let mut free: Vec<&String> = self.free.iter().collect();
        free.sort_by_key(|id| !preferred.contains(id));
        self.reused.iter().chain(free).take(count).cloned().collect()
    }
}

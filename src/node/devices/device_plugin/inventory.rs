//! The devices that a plugin has reported for its resource. No I/O.

use super::client::PluginClient;
use raftsman_proto::device_plugin::Device;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long the devices of a disconnected plugin still count as capacity, as with the kubelet.
const CAPACITY_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// IDs of the NUMA nodes to which a device is attached.
pub type NumaNodes = Vec<i64>;

/// The current registration of a plugin.
pub(super) struct Connection {
    pub client: PluginClient,
    /// Its socket in `plugins_registry`, if it registered there.
    pub registration_socket: Option<PathBuf>,
    /// Cancelled, under the manager's lock, when the registration ends or is replaced.
    pub ended: CancellationToken,
}

/// An extended resource that a plugin provides or has provided.
#[derive(Default)]
pub(super) struct Resource {
    pub connection: Option<Connection>,
    /// The devices that can be allocated, by ID.
    pub healthy: BTreeMap<String, NumaNodes>,
    /// The number of devices, healthy or not.
    total: usize,
    disconnected_at: Option<Instant>,
}

impl Resource {
    pub fn set_devices(&mut self, devices: Vec<Device>) {
        let by_id: BTreeMap<String, Device> = devices.into_iter().map(|device| (device.id.clone(), device)).collect();
        self.total = by_id.len();
        self.disconnected_at = None;
        let healthy = by_id.into_iter().filter(|(_, device)| device.health == "Healthy");
        self.healthy = healthy
            .map(|(id, device)| (id, device.topology.unwrap_or_default().nodes.iter().map(|node| node.id).collect()))
            .collect();
    }

    /// Ends the current registration, if there is one. No device can be allocated until a plugin lists it again.
    pub fn disconnect(&mut self, now: Instant) {
        if let Some(connection) = self.connection.take() {
            connection.ended.cancel();
            self.healthy.clear();
            self.disconnected_at = Some(now);
        }
    }

    pub fn capacity(&self, now: Instant) -> usize {
        let has_expired = self.disconnected_at.is_some_and(|since| now >= since + CAPACITY_GRACE_PERIOD);
        if has_expired { 0 } else { self.total }
    }
}

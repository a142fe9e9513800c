//! The devices of a node's pods: Dynamic Resource Allocation (DRA), device plugins (`device_plugin`), and the API that
//! lists the devices of both (`pod_resources`).
//!
//! DRA plugins register through the same directory as CSI drivers (`registration`). A ResourceClaim is prepared before
//! the first container of its first pod on this node starts, and unprepared after the last container of its last pod
//! exits (`manager`). Each claim is checkpointed before the driver is called (`checkpoint`), so a restarted agent can
//! still unprepare it. Drivers return Container Device Interface (CDI) IDs, which local spec files resolve to container
//! edits (`cdi`).
//!
//! The agent (`node`) decides when a pod needs or releases its devices, and reports them to the masters.

mod cdi;
mod checkpoint;
mod claim;
mod device_node;
mod device_plugin;
mod error;
mod manager;
mod plugin;
mod pod_resources;
mod registration;
mod registry;
mod socket;
#[cfg(test)]
mod tests;

pub use error::{ClaimError, DeviceError, EditError, PluginError, UnreadableCheckpoint, UnreadableSpec};
pub use manager::DeviceManager;
pub use pod_resources::PodResourcesService;
pub use registration::provides_devices;

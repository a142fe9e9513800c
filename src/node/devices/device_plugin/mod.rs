//! Device plugins (v1beta1), which provide extended resources such as `nvidia.com/gpu`.
//!
//! A plugin registers on `device-plugins/kubelet.sock` or in `plugins_registry`, and then streams its devices
//! ([`registration`]). They become the Node's capacity ([`inventory`]). A container gets its devices when it is first
//! created ([`allocation`], [`manager`]), and keeps them until its pod ends, also across agent restarts
//! ([`checkpoint`]).

mod allocation;
mod checkpoint;
mod client;
mod inventory;
mod manager;
mod registration;
#[cfg(test)]
mod tests;

pub(super) use allocation::Injection;
pub(super) use inventory::NumaNodes;
pub use manager::DevicePluginManager;
pub use registration::DEVICE_PLUGIN_TYPE;

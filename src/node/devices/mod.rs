//! Dynamic Resource Allocation (DRA): the node side, like the kubelet's DRA manager.
//!
//! DRA plugins register through the same directory as CSI drivers ([`registry`]). A ResourceClaim is prepared before
//! the first container of its first pod on this node starts, and unprepared after the last container of its last pod
//! exits ([`manager`]). Each claim is checkpointed before the driver is called ([`checkpoint`]), so a restarted agent
//! can still unprepare it. Drivers return Container Device Interface (CDI) IDs, which local spec files resolve to
//! container edits ([`cdi`]).

mod cdi;
mod checkpoint;
mod claim;
mod manager;
mod plugin;
mod registry;
#[cfg(test)]
mod tests;

pub use manager::DeviceManager;
pub use registry::PLUGIN_TYPE;

use std::fmt::Display;
use std::path::Path;

/// Failure to prepare or unprepare a device. The text becomes an Event message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DeviceError(pub String);

impl DeviceError {
    fn io(path: &Path, error: impl Display) -> Self {
        Self(format!("{}: {error}", path.display()))
    }
}

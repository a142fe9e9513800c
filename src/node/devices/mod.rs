//! Devices that pods claim (Dynamic Resource Allocation).
//!
//! A driver's plugin registers where drivers of volumes do ([`plugins`]). It prepares a claim before the first container of the
//! claim's first pod on this node, and takes it back after the last container of the last one ([`preparing`]). What it was asked for
//! is written down first ([`record`]), so that the next agent takes it back if this one does not. It answers with names of the
//! Container Device Interface, which files of this machine turn into what containers get ([`cdi`]).

mod cdi;
mod claim;
mod plugin;
mod plugins;
mod preparing;
mod record;
#[cfg(test)]
mod tests;

pub use plugins::PLUGIN_TYPE;
pub use preparing::Devices;

use std::fmt::Display;
use std::path::Path;

/// A device cannot be given to a pod, or taken back; the text becomes an Event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DeviceError(pub String);

impl DeviceError {
    fn io(path: &Path, error: impl Display) -> Self {
        Self(format!("{}: {error}", path.display()))
    }
}

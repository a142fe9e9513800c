//! Passes a plugin that registers in the kubelet's `plugins_registry` directory to the registry of its type.

use crate::device_plugin::DEVICE_PLUGIN_TYPE;
use crate::registry::PLUGIN_TYPE as DRA_PLUGIN_TYPE;
use crate::{DeviceError, DeviceManager, PluginError};
use raftsman_proto::registration::PluginInfo;
use std::path::Path;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

const DRA_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether plugins of this type provide devices.
pub fn provides_devices(plugin_type: &str) -> bool {
    [DRA_PLUGIN_TYPE, DEVICE_PLUGIN_TYPE].contains(&plugin_type)
}

impl DeviceManager {
    /// Registers a plugin that [`provides_devices`], announced itself on `socket` and serves on `endpoint`.
    ///
    /// # Errors
    /// The plugin is not supported, or it does not respond.
    pub async fn register_plugin(&self, socket: &Path, info: &PluginInfo, endpoint: &Path) -> Result<(), DeviceError> {
        if info.r#type == DRA_PLUGIN_TYPE {
            self.plugins.register(socket, info, lazy_channel(endpoint)?)
        } else {
            self.device_plugins.register(socket, info, endpoint).await
        }
    }

    /// Deregisters the plugin, if any, whose socket has disappeared.
    pub fn deregister_plugin(&self, socket: &Path) {
        self.plugins.deregister(socket);
        self.device_plugins.deregister(socket);
    }
}

/// Creates a channel that connects on its first call, and reconnects after the plugin restarts.
fn lazy_channel(socket: &Path) -> Result<Channel, DeviceError> {
    let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display()));
    let endpoint = endpoint.map_err(|source| PluginError::InvalidSocket { socket: socket.to_owned(), source })?;

    Ok(endpoint.connect_timeout(DRA_CONNECT_TIMEOUT).connect_lazy())
}

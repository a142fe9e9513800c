//! The tasks that serve the sockets of CSI drivers, DRA drivers and device plugins. Each starts over after an error.

use crate::stream::SyncEvent;
use raftsman_node_devices::{DeviceManager, PodResourcesService, provides_devices};
use raftsman_node_host::KubeletDir;
use raftsman_node_objects::cache::Change;
use raftsman_node_volumes::{CsiDrivers, PluginHandler};
use raftsman_proto::registration::PluginInfo;
use raftsman_util::panic_guard::Backoff;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedSender;

/// Passes the plugins that provide devices from the watch of the registration directory to the device manager.
struct DeviceHandler(Arc<DeviceManager>);

#[async_trait::async_trait]
impl PluginHandler for DeviceHandler {
    fn handles(&self, plugin_type: &str) -> bool {
        provides_devices(plugin_type)
    }

    async fn register(
        &self,
        socket: &Path,
        info: &PluginInfo,
        endpoint: &Path,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(self.0.register_plugin(socket, info, endpoint).await?)
    }

    fn deregister(&self, socket: &Path) {
        self.0.deregister_plugin(socket);
    }
}

/// Registers the plugins in `plugins_registry`, and tells the main loop about each change of a driver.
pub async fn register_plugins(
    drivers: Arc<CsiDrivers>,
    devices: Arc<DeviceManager>,
    events: UnboundedSender<SyncEvent>,
) {
    let handler: Arc<dyn PluginHandler> = Arc::new(DeviceHandler(devices));
    let notify = |driver: &str| drop(events.send(SyncEvent::Changed(vec![Change::Driver(driver.to_owned())])));

    let mut backoff = Backoff::default();
    while let Err(error) = drivers.watch_registrations(Arc::clone(&handler), &notify).await {
        tracing::error!(%error, "CSI driver registration failed");
        backoff.wait().await;
    }
}

pub async fn serve_device_plugins(devices: Arc<DeviceManager>) {
    let mut backoff = Backoff::default();
    while let Err(error) = devices.device_plugins.serve().await {
        tracing::error!(%error, "failed to serve device plugin registration");
        backoff.wait().await;
    }
}

pub async fn serve_pod_resources(service: PodResourcesService, kubelet: KubeletDir) {
    let mut backoff = Backoff::default();
    while let Err(error) = service.clone().serve(kubelet.root()).await {
        tracing::error!(%error, "failed to serve the pod resources API");
        backoff.wait().await;
    }
}

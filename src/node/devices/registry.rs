//! Registry of the DRA plugins on this node.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/dra/plugin/dra_plugin_manager.go`.

use crate::plugin::Plugin;
use crate::{DeviceError, PluginError};
use parking_lot::Mutex;
use raftsman_proto::registration::PluginInfo;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

/// The plugin type that DRA plugins register with.
pub const PLUGIN_TYPE: &str = "DRAPlugin";
/// A driver that registers again within this period keeps its ResourceSlices, as with the kubelet: it was only
/// replaced.
const DEREGISTRATION_GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct PluginRegistry {
    /// Plugins by socket, newest last. During a rolling update two share a driver name.
    plugins: Mutex<Vec<(PathBuf, Plugin)>>,
    /// End of the grace period for each driver whose socket has disappeared.
    grace_deadlines: Mutex<BTreeMap<String, Instant>>,
    deregistered: Notify,
    /// Wakes all waiters when a plugin registers.
    pub(crate) registered: Notify,
}

impl PluginRegistry {
    /// Registers the plugin found on `socket`, to be called over `channel`.
    ///
    /// # Errors
    /// The plugin supports no API version that this node supports.
    pub(crate) fn register(&self, socket: &Path, info: &PluginInfo, channel: Channel) -> Result<(), DeviceError> {
        let plugin = Plugin::new(info, channel)?;
        tracing::info!(driver = plugin.name, "DRA driver registered");
        let mut plugins = self.plugins.lock();
        plugins.retain(|(path, _)| path != socket);
        plugins.push((socket.to_owned(), plugin));
        self.registered.notify_waiters();
        Ok(())
    }

    /// Deregisters the plugin, if any, whose socket has disappeared.
    pub(crate) fn deregister(&self, socket: &Path) {
        let gone: Vec<_> = self.plugins.lock().extract_if(.., |(path, _)| path == socket).collect();
        for (_, plugin) in gone {
            tracing::info!(driver = plugin.name, "DRA driver deregistered");
            self.grace_deadlines.lock().insert(plugin.name, Instant::now() + DEREGISTRATION_GRACE_PERIOD);
            self.deregistered.notify_one();
        }
    }

    pub(crate) fn get(&self, name: &str) -> Result<Plugin, DeviceError> {
        let latest =
            self.plugins.lock().iter().rev().find(|(_, plugin)| plugin.name == name).map(|(_, plugin)| plugin.clone());
        latest.ok_or_else(|| PluginError::DriverNotRegistered { driver: name.to_owned() }.into())
    }

    /// Reports the node's drivers whenever one may be gone for good: one grace period after startup and after each
    /// deregistration. Also reports on registration, because an earlier report may still be in flight. Never returns.
    pub async fn report(&self, send: impl Fn(Vec<String>)) {
        sleep(DEREGISTRATION_GRACE_PERIOD).await;

        loop {
            let mut registered = std::pin::pin!(self.registered.notified());
            let mut names: BTreeSet<String> =
                self.plugins.lock().iter().map(|(_, plugin)| plugin.name.clone()).collect();
            {
                let mut grace_deadlines = self.grace_deadlines.lock();
                grace_deadlines.retain(|_, until| *until > Instant::now());
                names.extend(grace_deadlines.keys().cloned());
            }
            send(names.into_iter().collect());

            loop {
                let next = self.grace_deadlines.lock().values().min().copied();
                tokio::select! {
                    () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => break,
                    () = &mut registered => break,
                    () = self.deregistered.notified() => {}
                }
            }
        }
    }
}

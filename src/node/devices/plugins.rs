//! The drivers of devices that this node has.

use super::DeviceError;
use super::plugin::Plugin;
use parking_lot::Mutex;
use raftsman_proto::registration::PluginInfo;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

/// What they say that they are when they register.
pub const PLUGIN_TYPE: &str = "DRAPlugin";
/// A driver that is back within this time keeps what it has offered, as with the kubelet: it was only replaced.
const GRACE: Duration = Duration::from_secs(30);

/// Those that have registered.
#[derive(Default)]
pub struct Plugins {
    /// With their sockets, the newest last: while a driver is updated there are two of its name.
    known: Mutex<Vec<(PathBuf, Plugin)>>,
    /// Drivers whose socket has gone, and when their grace ends.
    leaving: Mutex<BTreeMap<String, Instant>>,
    left: Notify,
    /// Tells all who wait that one has registered.
    pub(super) came: Notify,
}

impl Plugins {
    /// A plugin has said this on a socket, and is spoken to over this channel.
    ///
    /// # Errors
    /// This node cannot speak to it.
    pub fn register(&self, socket: &Path, info: &PluginInfo, channel: Channel) -> Result<(), DeviceError> {
        let plugin = Plugin::new(info, channel)?;
        tracing::info!(driver = plugin.name, "a driver of devices has registered");
        let mut known = self.known.lock();
        known.retain(|(held, _)| held != socket);
        known.push((socket.to_owned(), plugin));
        self.came.notify_waiters();
        Ok(())
    }

    /// A socket is gone, whoever was behind it.
    pub fn forget(&self, socket: &Path) {
        let gone: Vec<_> = self.known.lock().extract_if(.., |(held, _)| held == socket).collect();
        for (_, plugin) in gone {
            tracing::info!(driver = plugin.name, "a driver of devices has gone");
            self.leaving.lock().insert(plugin.name, Instant::now() + GRACE);
            self.left.notify_one();
        }
    }

    pub(super) fn get(&self, name: &str) -> Result<Plugin, DeviceError> {
        let found =
            self.known.lock().iter().rev().find(|(_, plugin)| plugin.name == name).map(|(_, plugin)| plugin.clone());
        found.ok_or_else(|| DeviceError(format!("DRA driver {name} is not registered")))
    }

    /// Tells which drivers the node has whenever one may have gone for good: a while after this agent began, and after one has
    /// left. Also when one comes, for what was told before may still be on its way. It does not end.
    pub async fn report(&self, tell: impl Fn(Vec<String>)) {
        sleep(GRACE).await;
        loop {
            let mut came = std::pin::pin!(self.came.notified());
            let mut names: BTreeSet<String> = self.known.lock().iter().map(|(_, plugin)| plugin.name.clone()).collect();
            {
                let mut leaving = self.leaving.lock();
                leaving.retain(|_, until| *until > Instant::now());
                names.extend(leaving.keys().cloned());
            }
            tell(names.into_iter().collect());
            loop {
                let next = self.leaving.lock().values().min().copied();
                tokio::select! {
                    () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => break,
                    () = &mut came => break,
                    () = self.left.notified() => {}
                }
            }
        }
    }
}

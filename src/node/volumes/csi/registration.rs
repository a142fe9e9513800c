//! Plugin registration: drivers register through sockets in the kubelet's `plugins_registry` directory, usually by way
//! of node-driver-registrar.
//!
//! Mirrors Kubernetes' `pkg/kubelet/pluginmanager/pluginwatcher/plugin_watcher.go`.

use super::driver::{Driver, channel};
use super::drivers::CsiDrivers;
use crate::{CsiError, VolumeError};
use raftsman_node_objects::time::retry_delay;
use raftsman_proto::registration::registration_client::RegistrationClient;
use raftsman_proto::registration::{InfoRequest, PluginInfo, RegistrationStatus};
use raftsman_runtime::DirectoryWatch;
use raftsman_util::panic_guard::try_catch_async;
use raftsman_util::task::SpawnBoxed;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

const REGISTRY_DIR: &str = "plugins_registry";
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Path, inode and ctime: a new socket at the same path is a new registration.
type Socket = (PathBuf, u64, i64);

/// Takes the plugins that register in the same directory as CSI drivers, but provide something else, such as devices.
#[async_trait::async_trait]
pub trait PluginHandler: Send + Sync {
    fn handles(&self, plugin_type: &str) -> bool;

    /// Registers the plugin that announced itself on `socket` and serves on `endpoint`. The plugin is told the error.
    async fn register(
        &self,
        socket: &Path,
        info: &PluginInfo,
        endpoint: &Path,
    ) -> Result<(), Box<dyn Error + Send + Sync>>;

    /// Called for every socket that disappears, whatever its plugin.
    fn deregister(&self, socket: &Path);
}

enum Plugin {
    Csi(Driver),
    /// The name of a plugin that the [`PluginHandler`] has taken.
    Other(String),
}

enum SocketState {
    Registering,
    /// A CSI driver with this name.
    Driver(String),
    /// A plugin of the [`PluginHandler`].
    Other,
    /// The number of failures, and when to retry.
    Failed(u32, Instant),
}

fn sockets(dir: &Path) -> Vec<Socket> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let socket = |entry: fs::DirEntry| {
        let stat = entry.metadata().ok().filter(|stat| stat.file_type().is_socket())?;
        Some((entry.path(), stat.ino(), stat.ctime_nsec()))
    };
    entries.filter_map(socket).collect()
}

impl CsiDrivers {
    /// Adds drivers as they register and removes those whose socket is gone. Calls `on_change` with the driver's name.
    /// Plugins of other types go to `others`.
    ///
    /// # Errors
    ///
    /// The directory cannot be created or watched.
    pub async fn watch_registrations(
        self: &Arc<Self>,
        others: Arc<dyn PluginHandler>,
        on_change: impl Fn(&str),
    ) -> Result<(), VolumeError> {
        let dir = self.kubelet.root().join(REGISTRY_DIR);
        // Drivers expect all of these to exist.
        for present in [dir.clone(), self.kubelet.root().join("plugins"), self.kubelet.root().join("pods")] {
            fs::create_dir_all(&present).map_err(|error| VolumeError::io(&present, error))?;
        }

        let watch = DirectoryWatch::new(&dir).map_err(|error| VolumeError::io(&dir, error))?;
        let mut states = BTreeMap::<Socket, SocketState>::new();
        let mut registrations = JoinSet::new();

        loop {
            let present = sockets(&dir);
            let now = Instant::now();

            self.deregister_absent(&mut states, &present, others.as_ref(), &on_change);

            for socket in present {
                let failures = match states.get(&socket) {
                    None => 0,
                    Some(SocketState::Failed(failures, retry_at)) if *retry_at <= now => *failures,
                    Some(_) => continue,
                };

                states.insert(socket.clone(), SocketState::Registering);
                let drivers = Arc::clone(self);
                let others = Arc::clone(&others);
                registrations.spawn_boxed(async move {
                    let result = try_catch_async(drivers.register(&socket.0, others.as_ref(), failures == 0)).await;
                    let result =
                        result.unwrap_or_else(|panic| Err(panic.record("node", "registering a plugin").into()));
                    (socket, failures, result)
                });
            }

            if registrations.is_empty() {
                self.scanned.send_replace(true);
            }

            let retry_at = states.values().filter_map(|states| match states {
                SocketState::Failed(_, retry_at) => Some(*retry_at),
                _ => None,
            });
            let retry_at = retry_at.min();
            tokio::select! {
                changed = watch.changed() => changed.map_err(|error| VolumeError::io(&dir, error))?,
                () = sleep_until(retry_at.unwrap_or(now)), if retry_at.is_some() => {}
                Some(Ok((socket, failures, result))) = registrations.join_next() => {
                    if !states.contains_key(&socket) {
                        continue;
                    }

                    let state = self.finish_registration(&socket, failures, result, &on_change);
                    states.insert(socket, state);
                }
            }
        }
    }

    /// Forgets the sockets that are no longer `present`, and removes each driver whose last socket that was.
    fn deregister_absent(
        &self,
        states: &mut BTreeMap<Socket, SocketState>,
        present: &[Socket],
        others: &dyn PluginHandler,
        on_change: impl Fn(&str),
    ) {
        let gone: Vec<Socket> = states.keys().filter(|socket| !present.contains(socket)).cloned().collect();
        for socket in gone {
            others.deregister(&socket.0);
            let driver = match states.remove(&socket) {
                Some(SocketState::Driver(name)) => name,
                _ => continue,
            };

            if !states.values().any(|other| matches!(other, SocketState::Driver(name) if *name == driver)) {
                tracing::info!(driver, "CSI driver deregistered");
                self.remove(&driver);
                on_change(&driver);
            }
        }
    }

    /// Applies the result of a handshake, and returns the socket's new state. `failures` counts the earlier attempts.
    fn finish_registration(
        &self,
        socket: &Socket,
        failures: u32,
        result: Result<Plugin, VolumeError>,
        on_change: impl Fn(&str),
    ) -> SocketState {
        match result {
            Ok(Plugin::Other(name)) => {
                on_change(&name);
                SocketState::Other
            }
            Ok(Plugin::Csi(driver)) => {
                let name = driver.name.clone();
                tracing::info!(driver = name, node = driver.node_id, "CSI driver registered");
                self.add(driver);
                on_change(&name);
                SocketState::Driver(name)
            }
            Err(error) => {
                // Debug level, because a stale socket may remain for a long time.
                tracing::debug!(socket = %socket.0.display(), %error, "plugin registration failed");
                let failures = failures.saturating_add(1);
                SocketState::Failed(failures, Instant::now() + retry_delay(failures))
            }
        }
    }

    /// Performs the registration handshake on a socket. Failures are logged as warnings only on the first attempt.
    async fn register(
        &self,
        socket: &Path,
        others: &dyn PluginHandler,
        is_first_attempt: bool,
    ) -> Result<Plugin, VolumeError> {
        let mut registrar = RegistrationClient::new(channel(socket)?);
        let timed_out = |_| CsiError::RegistrarTimeout { limit: REGISTRATION_TIMEOUT };
        let rpc_error = |status: tonic::Status| CsiError::Registrar(Box::new(status));
        let info = timeout(REGISTRATION_TIMEOUT, registrar.get_info(InfoRequest {})).await.map_err(timed_out)?;
        let info = info.map_err(rpc_error)?.into_inner();

        let is_supported =
            info.supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1."));
        let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
        let driver: Result<Plugin, VolumeError> = if others.handles(&info.r#type) {
            let registered = others.register(socket, &info, &self.kubelet.remap(&endpoint)).await;
            registered.map(|()| Plugin::Other(info.name.clone())).map_err(|error| CsiError::Handler(error).into())
        } else if info.r#type != "CSIPlugin" {
            Err(CsiError::UnsupportedPlugin { plugin_type: info.r#type.clone() }.into())
        } else if !is_supported {
            let versions = info.supported_versions.clone();
            Err(CsiError::UnsupportedVersions { driver: info.name.clone(), versions }.into())
        } else {
            Driver::connect(&info.name, &self.kubelet.remap(&endpoint)).await.map(Plugin::Csi)
        };

        let error = driver.as_ref().err().map(ToString::to_string).unwrap_or_default();
        if !error.is_empty() && is_first_attempt {
            tracing::warn!(plugin = info.name, error, "failed to register plugin");
        }

        let status = RegistrationStatus { plugin_registered: error.is_empty(), error };
        // The registration stands even if this notification fails.
        let _ = timeout(REGISTRATION_TIMEOUT, registrar.notify_registration_status(status)).await;

        driver
    }
}

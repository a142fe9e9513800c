//! Drivers make themselves known on sockets in the kubelet's directory `plugins_registry`; node-driver-registrar does that for them.

use super::driver::{Driver, channel};
use super::drivers::Drivers;
use crate::contain::caught;
use crate::devices::PLUGIN_TYPE;
use crate::plan::retry_delay;
use crate::volumes::VolumeError;
use raftsman_proto::registration::registration_client::RegistrationClient;
use raftsman_proto::registration::{InfoRequest, RegistrationStatus};
use raftsman_runtime::DirectoryWatch;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

const DIRECTORY: &str = "plugins_registry";
/// To say who it is takes nobody longer.
const PATIENCE: Duration = Duration::from_secs(10);

/// A socket: another one at the same path is another registration.
type Socket = (PathBuf, u64, i64);

/// Who has registered.
enum Plugin {
    Volumes(Driver),
    /// Its name.
    Devices(String),
}

/// What has become of a socket.
enum Held {
    /// It is being asked.
    Asked,
    /// A driver of this name is behind it.
    Driver(String),
    /// A driver of devices is.
    Devices,
    /// It did not answer, so many times: it is asked again then.
    Silent(u32, Instant),
}

fn sockets(dir: &Path) -> Vec<Socket> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let socket = |entry: fs::DirEntry| {
        let found = entry.metadata().ok().filter(|found| found.file_type().is_socket())?;
        Some((entry.path(), found.ino(), found.ctime_nsec()))
    };
    entries.filter_map(socket).collect()
}

impl Drivers {
    /// Takes up drivers as they register and forgets those whose socket is gone. `tell` hears of each.
    ///
    /// # Errors
    /// The directory cannot be made or watched.
    pub async fn follow(self: &Arc<Self>, tell: impl Fn(&str)) -> Result<(), VolumeError> {
        let dir = self.kubelet.root().join(DIRECTORY);
        // Drivers expect all of them to be there.
        for there in [dir.clone(), self.kubelet.root().join("plugins"), self.kubelet.root().join("pods")] {
            fs::create_dir_all(&there).map_err(|error| VolumeError::io(&there, error))?;
        }
        let watch = DirectoryWatch::new(&dir).map_err(|error| VolumeError::io(&dir, error))?;
        let (mut held, mut asked) = (BTreeMap::<Socket, Held>::new(), JoinSet::new());
        loop {
            let (there, now) = (sockets(&dir), Instant::now());
            let gone: Vec<Socket> = held.keys().filter(|socket| !there.contains(socket)).cloned().collect();
            for socket in gone {
                self.devices.plugins.forget(&socket.0);
                let driver = match held.remove(&socket) {
                    Some(Held::Driver(name)) => name,
                    _ => continue,
                };
                if !held.values().any(|other| matches!(other, Held::Driver(name) if *name == driver)) {
                    tracing::info!(driver, "a driver of volumes has gone");
                    self.remove(&driver);
                    tell(&driver);
                }
            }
            for socket in there {
                let failures = match held.get(&socket) {
                    None => 0,
                    Some(Held::Silent(failures, again)) if *again <= now => *failures,
                    Some(_) => continue,
                };
                held.insert(socket.clone(), Held::Asked);
                let drivers = Arc::clone(self);
                asked.spawn(async move {
                    let answer = caught(drivers.ask(&socket.0, failures == 0)).await;
                    let answer = answer.unwrap_or_else(|panic| {
                        Err(VolumeError(panic.log("", "registering a driver of volumes").to_string()))
                    });
                    (socket, failures, answer)
                });
            }
            if asked.is_empty() {
                self.looked.send_replace(true);
            }
            let again = held.values().filter_map(|held| match held {
                Held::Silent(_, again) => Some(*again),
                _ => None,
            });
            let again = again.min();
            tokio::select! {
                changed = watch.changed() => changed.map_err(|error| VolumeError::io(&dir, error))?,
                () = sleep_until(again.unwrap_or(now)), if again.is_some() => {}
                Some(Ok((socket, failures, answer))) = asked.join_next() => {
                    if !held.contains_key(&socket) {
                        continue;
                    }
                    let state = match answer {
                        Ok(Plugin::Devices(name)) => {
                            tell(&name);
                            Held::Devices
                        }
                        Ok(Plugin::Volumes(driver)) => {
                            let name = driver.name.clone();
                            tracing::info!(driver = name, node = driver.node_id, "a driver of volumes has registered");
                            self.add(driver);
                            tell(&name);
                            Held::Driver(name)
                        }
                        Err(error) => {
                            // A socket that somebody left behind stays for long.
                            tracing::debug!(socket = %socket.0.display(), %error, "no driver of volumes registers there");
                            let failures = failures.saturating_add(1);
                            Held::Silent(failures, Instant::now() + retry_delay(failures))
                        }
                    };
                    held.insert(socket, state);
                }
            }
        }
    }

    /// Who is behind a socket, told that it is known now; `first`: it was not asked before.
    async fn ask(&self, socket: &Path, first: bool) -> Result<Plugin, VolumeError> {
        let mut registrar = RegistrationClient::new(channel(socket)?);
        let slow = |_| VolumeError(format!("it has not answered within {PATIENCE:?}"));
        let refused = |status: tonic::Status| VolumeError(status.message().to_owned());
        let info = timeout(PATIENCE, registrar.get_info(InfoRequest {})).await.map_err(slow)?;
        let info = info.map_err(refused)?.into_inner();
        let known = info.supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1."));
        let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
        let driver = if info.r#type == PLUGIN_TYPE {
            let registered = self.devices.plugins.register(socket, &info, channel(&self.kubelet.here(&endpoint))?);
            registered.map(|()| Plugin::Devices(info.name.clone())).map_err(|error| VolumeError(error.0))
        } else if info.r#type != "CSIPlugin" {
            Err(VolumeError(format!("plugins of type {:?} are not supported by this node", info.r#type)))
        } else if !known {
            let versions = &info.supported_versions;
            Err(VolumeError(format!("driver {:?} speaks CSI {versions:?}: this node speaks version 1", info.name)))
        } else {
            Driver::connect(&info.name, &self.kubelet.here(&endpoint)).await.map(Plugin::Volumes)
        };
        let error = driver.as_ref().err().map(ToString::to_string).unwrap_or_default();
        if !error.is_empty() && first {
            tracing::warn!(plugin = info.name, error, "a plugin cannot be registered");
        }
        let status = RegistrationStatus { plugin_registered: error.is_empty(), error };
        // Whether it hears that or not, the driver is there.
        let _ = timeout(PATIENCE, registrar.notify_registration_status(status)).await;
        driver
    }
}

//! The Container Device Interface: files of this machine say what a container needs to use a device of a name.

use super::DeviceError;
use nix::sys::stat::{major, minor};
use raftsman_runtime::border::{BlockDevice, ContainerSpec, Mount, MountPropagation, MountSource};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// Where they are: those that administrators write, then those that drivers make.
pub(super) const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// One file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    /// `VENDOR/CLASS`.
    kind: String,
    devices: Vec<Device>,
    /// For whoever gets any of its devices.
    container_edits: Option<Written>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    container_edits: Option<Written>,
}

/// Edits as files have them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Written {
    env: Option<Vec<String>>,
    device_nodes: Option<Vec<Node>>,
    mounts: Option<Vec<WrittenMount>>,
    additional_gids: Option<Vec<u32>>,
    hooks: Option<Vec<IgnoredAny>>,
    net_devices: Option<Vec<IgnoredAny>>,
    intel_rdt: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    path: PathBuf,
    host_path: Option<PathBuf>,
    permissions: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenMount {
    host_path: PathBuf,
    container_path: PathBuf,
    r#type: Option<String>,
    options: Option<Vec<String>>,
}

/// What a container gets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Edits {
    pub(super) env: Vec<(String, String)>,
    pub(super) mounts: Vec<Mount>,
    pub(super) devices: Vec<BlockDevice>,
    groups: Vec<u32>,
    /// Fields of the files that this node does not carry out.
    pub skipped: BTreeSet<&'static str>,
}

/// What these names stand for. Files are read each time: drivers write theirs when they prepare a claim. Blocks.
pub(super) fn resolve(directories: &[PathBuf], ids: &[String]) -> Result<Edits, DeviceError> {
    let mut unread = Vec::new();
    let specs: Vec<Vec<(PathBuf, Spec)>> = directories.iter().rev().map(|dir| read(dir, &mut unread)).collect();
    let (mut edits, mut used) = (Edits::default(), BTreeSet::new());
    for id in ids {
        let (kind, name) = id.split_once('=').unwrap_or((id, ""));
        let found = specs.iter().map(|dir| {
            let of_kind = dir.iter().filter(|(_, spec)| spec.kind == kind);
            of_kind
                .filter_map(|(path, spec)| Some((path, spec, spec.devices.iter().find(|one| one.name == name)?)))
                .collect()
        });
        let found: Vec<_> = found.into_iter().find(|found: &Vec<_>| !found.is_empty()).unwrap_or_default();
        let failed = |why: String| Err(DeviceError(format!("CDI device injection failed: {why}")));
        let (path, spec, device) = match found[..] {
            [one] => one,
            [] => return failed(format!("unresolvable CDI devices {id}{}", unread.concat())),
            [(one, ..), (other, ..), ..] => {
                return failed(format!("both {} and {} have the device {id}", one.display(), other.display()));
            }
        };
        let common = spec.container_edits.iter().filter(|_| used.insert(path));
        for written in common.chain(&device.container_edits) {
            edits
                .add(written)
                .map_err(|error| DeviceError(format!("CDI device {id} of {}: {error}", path.display())))?;
        }
    }
    Ok(edits)
}

/// A file that cannot be read matters only if a device is missed: then what is wrong with it is told.
fn read(dir: &Path, unread: &mut Vec<String>) -> Vec<(PathBuf, Spec)> {
    let mut all = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let parse: fn(&[u8]) -> Result<Spec, String> = match path.extension().and_then(|end| end.to_str()) {
            Some("json") => |text| serde_json::from_slice(text).map_err(|error| error.to_string()),
            Some("yaml") => |text| serde_yaml::from_slice(text).map_err(|error| error.to_string()),
            _ => continue,
        };
        match fs::read(&path).map_err(|error| error.to_string()).and_then(|text| parse(&text)) {
            Ok(spec) => all.push((path, spec)),
            Err(error) => unread.push(format!("; {} cannot be read: {error}", path.display())),
        }
    }
    all
}

impl Edits {
    fn add(&mut self, written: &Written) -> Result<(), DeviceError> {
        for variable in written.env.iter().flatten() {
            let (name, value) =
                variable.split_once('=').ok_or_else(|| DeviceError(format!("env {variable:?} is not NAME=VALUE")))?;
            self.env.push((name.to_owned(), value.to_owned()));
        }
        written.device_nodes.iter().flatten().try_for_each(|node| self.add_node(node))?;
        written.mounts.iter().flatten().try_for_each(|mount| self.add_mount(mount))?;
        self.groups.extend(written.additional_gids.iter().flatten().filter(|group| **group != 0));
        let any = |all: &Option<Vec<IgnoredAny>>| all.as_ref().is_some_and(|all| !all.is_empty());
        let others = [
            ("hooks", any(&written.hooks)),
            ("netDevices", any(&written.net_devices)),
            ("intelRdt", written.intel_rdt.is_some()),
        ];
        self.skipped.extend(others.into_iter().filter(|(_, given)| *given).map(|(field, _)| field));
        Ok(())
    }

    /// The host's own node is shown, with its owner and mode, and the container is allowed to open it.
    fn add_node(&mut self, node: &Node) -> Result<(), DeviceError> {
        let source = node.host_path.as_ref().filter(|path| !path.as_os_str().is_empty()).unwrap_or(&node.path);
        let found = fs::metadata(source).map_err(|error| DeviceError::io(source, error))?;
        let (kind, numbers) = (found.file_type(), found.rdev());
        if kind.is_char_device() || kind.is_block_device() {
            let permissions = node.permissions.as_deref().filter(|given| !given.is_empty()).unwrap_or("rwm");
            let (read_only, character) = (!permissions.contains('w'), kind.is_char_device());
            if permissions != "none" {
                self.devices.push(BlockDevice { major: major(numbers), minor: minor(numbers), read_only, character });
            }
        } else if !kind.is_fifo() {
            return Err(DeviceError::io(source, "it is no device"));
        }
        self.mount(MountSource::Bind(source.clone()), &node.path, &[])
    }

    fn add_mount(&mut self, mount: &WrittenMount) -> Result<(), DeviceError> {
        let source = match mount.r#type.as_deref().unwrap_or("") {
            "" | "bind" | "none" => MountSource::Bind(mount.host_path.clone()),
            "tmpfs" => MountSource::Tmpfs(None),
            other => return Err(DeviceError(format!("mounts of type {other:?} are not supported by this node"))),
        };
        self.mount(source, &mount.container_path, mount.options.as_deref().unwrap_or_default())
    }

    fn mount(&mut self, source: MountSource, target: &Path, options: &[String]) -> Result<(), DeviceError> {
        if !target.is_absolute() {
            return Err(DeviceError::io(target, "a path in a container must be absolute"));
        }
        let has = |words: &[&str]| options.iter().any(|option| words.contains(&option.as_str()));
        let propagation = if has(&["shared", "rshared"]) {
            MountPropagation::Bidirectional
        } else if has(&["slave", "rslave"]) {
            MountPropagation::HostToContainer
        } else {
            MountPropagation::None
        };
        let (read_only, all_read_only) = (has(&["ro", "rro"]), has(&["rro"]));
        self.mounts.push(Mount { source, target: target.to_owned(), read_only, all_read_only, propagation });
        Ok(())
    }

    /// Puts them over what the container has of the same names and places.
    pub fn apply(self, spec: &mut ContainerSpec) {
        for (name, value) in self.env {
            spec.env.retain(|(own, _)| *own != name);
            spec.env.push((name, value));
        }
        if !self.mounts.is_empty() {
            for mount in self.mounts {
                spec.mounts.retain(|own| own.target != mount.target);
                spec.mounts.push(mount);
            }
            // None may hide one below it.
            spec.mounts.sort_by_key(|mount| mount.target.components().count());
        }
        spec.devices.extend(self.devices);
        spec.security.supplemental_groups.extend(self.groups);
    }
}

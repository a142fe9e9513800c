//! `local` volumes: a disk or directory of the host, prepared by an administrator.
//!
//! Mirrors Kubernetes' `pkg/volume/local/local.go`.

use crate::disk::Disk;
use crate::host_path::HostPath;
use crate::nfs::USERSPACE_OPTIONS;
use crate::{Content, HostError, Volume, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use nix::mount::{MsFlags, mount};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

const NONE: Option<&str> = None;
const ATIME_MODES: MsFlags = MsFlags::MS_NOATIME.union(MsFlags::MS_RELATIME).union(MsFlags::MS_STRICTATIME);
/// Not in `nix`.
const NO_SYMLINKS: MsFlags = MsFlags::from_bits_retain(256);

pub(crate) struct Local {
    pub path: String,
    /// The pod gets the raw block device.
    pub block: bool,
    /// Applies if `path` is a block device that is mounted.
    pub fs_type: Option<String>,
    /// The pod's claim has `readOnly`.
    pub read_only: bool,
    /// `mountOptions`.
    pub options: Vec<String>,
}

/// The flags of the bind mount, and the options that it cannot have because they belong to the file system.
pub(crate) fn parse_options(options: &[String]) -> (MsFlags, Vec<&str>) {
    let mut flags = MsFlags::empty();
    let mut ignored = Vec::new();

    for option in options.iter().flat_map(|entry| entry.split(',')).map(str::trim) {
        match option {
            "ro" | "rw" => flags.set(MsFlags::MS_RDONLY, option == "ro"),
            "nosuid" | "suid" => flags.set(MsFlags::MS_NOSUID, option == "nosuid"),
            "nodev" | "dev" => flags.set(MsFlags::MS_NODEV, option == "nodev"),
            "noexec" | "exec" => flags.set(MsFlags::MS_NOEXEC, option == "noexec"),
            "nosymfollow" => flags.insert(NO_SYMLINKS),
            "nodiratime" => flags.insert(MsFlags::MS_NODIRATIME),
            "noatime" => flags = flags.difference(ATIME_MODES) | MsFlags::MS_NOATIME,
            "relatime" => flags = flags.difference(ATIME_MODES) | MsFlags::MS_RELATIME,
            "strictatime" => flags = flags.difference(ATIME_MODES) | MsFlags::MS_STRICTATIME,
            "" | "defaults" => {}
            other => ignored.push(other),
        }
    }

    (flags, ignored)
}

impl Local {
    /// Mounts the file system of the block device at `path`.
    fn mount_device(&self, context: &VolumeContext) -> Result<PathBuf, VolumeError> {
        let (flags, mut options) = parse_options(&self.options);
        options.retain(|option| !USERSPACE_OPTIONS.contains(option));
        let disk = Disk {
            device: Path::new(&self.path),
            fs_type: self.fs_type.as_deref().filter(|fs_type| !fs_type.is_empty()),
            read_only: self.read_only || flags.contains(MsFlags::MS_RDONLY),
        };
        let target = context.remote_dir();
        disk.mount_at(&target, flags, &options.join(",")).map_err(|error| VolumeError::io(disk.device, error))?;
        Ok(target)
    }
}

/// The restrictions of the mount that holds `path`, which a remount would lift unless it repeats them.
fn restrictions(path: &Path) -> io::Result<MsFlags> {
    let present = statvfs(path)?.flags();
    let all = [
        (FsFlags::ST_RDONLY, MsFlags::MS_RDONLY),
        (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
        (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
        (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
    ];
    Ok(all.into_iter().filter(|(has, _)| present.contains(*has)).fold(MsFlags::empty(), |sum, (_, flag)| sum | flag))
}

/// Bind-mounts `source` at `target` with `flags`, unless it is mounted already.
///
/// A remount does not propagate to other mount namespaces, so the flags are set on a staging mount, and `target` inherits them.
pub(crate) fn bind(source: &Path, target: &Path, flags: MsFlags) -> io::Result<()> {
    if raftsman_sys::is_mount_point(target) {
        return Ok(());
    }

    // Volume names cannot contain a dot, so this cannot collide.
    let staging = target.with_extension("staging");
    fs::create_dir_all(target)?;
    fs::create_dir_all(&staging)?;
    raftsman_sys::detach(&staging)?;

    let flags = flags | restrictions(source)? | MsFlags::MS_BIND | MsFlags::MS_REMOUNT;
    mount(Some(source), &staging, NONE, MsFlags::MS_BIND, NONE)?;
    // As a slave, so that unmounting it never unmounts anything below `source`.
    let bound = mount(NONE, &staging, NONE, MsFlags::MS_SLAVE, NONE)
        .and_then(|()| mount(NONE, &staging, NONE, flags, NONE))
        .and_then(|()| mount(Some(&staging), target, NONE, MsFlags::MS_BIND, NONE));

    raftsman_sys::detach(&staging)?;
    bound.map_err(io::Error::from)
}

impl Volume for Local {
    fn set_up(&self, context: &VolumeContext, content: &Content) -> Result<PathBuf, VolumeError> {
        if !self.block && fs::metadata(&self.path).is_ok_and(|node| node.file_type().is_block_device()) {
            return self.mount_device(context);
        }

        // Unlike a hostPath it must exist: a directory created in its place would put the data on the wrong disk.
        let kind = if self.block { "BlockDevice" } else { "Directory" };
        let host_path = HostPath(HostPathVolumeSource { path: self.path.clone(), type_: Some(kind.to_owned()) });
        let source = host_path.set_up(context, content)?;

        let (flags, ignored) = parse_options(&self.options);
        if !ignored.is_empty() {
            tracing::warn!(
                path = self.path,
                options = ignored.join(","),
                "ignoring mountOptions that a bind mount cannot have; set them where the host mounts the disk"
            );
        }

        if self.block || flags.is_empty() {
            return Ok(source);
        }

        // Under this directory, the runtime only unmounts when the pod is removed, and deletes no files.
        let target = context.remote_dir();
        bind(&source, &target, flags)
            .map_err(|error| HostError::MountOptions { path: source.to_path_buf(), source: error })?;
        Ok(target)
    }

    fn is_shared(&self, _context: &VolumeContext) -> bool {
        !self.block && !parse_options(&self.options).0.contains(MsFlags::MS_RDONLY)
    }
}

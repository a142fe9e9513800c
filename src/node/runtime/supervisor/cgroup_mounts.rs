//! Makes a container's cgroup v1 mounts read-only. libcontainer ignores the `ro` option for them, which would let root in
//! the container lift its own limits.

use libcontainer::oci_spec::runtime::Mount;
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{CGROUP_SUPER_MAGIC, statfs};
use std::fs;
use std::io;
use std::path::Path;

/// Remounts the hierarchies if `mounts` asks for read-only cgroups. Volumes that cover them keep their own mode. Runs in the
/// container's root, before its capabilities are dropped.
pub(super) fn apply_read_only(mounts: &[Mount]) -> io::Result<()> {
    let mut from_cgroups = mounts.iter().skip_while(|mount| !is_read_only_cgroup(mount));
    let Some(cgroups) = from_cgroups.next() else { return Ok(()) };

    let is_covered = |path: &Path| from_cgroups.clone().any(|later| path.starts_with(later.destination()));
    if is_covered(cgroups.destination()) {
        return Ok(());
    }

    for entry in fs::read_dir(cgroups.destination())? {
        let entry = entry?;
        let path = entry.path();

        if entry.file_type()?.is_dir() && !is_covered(&path) && statfs(&path)?.filesystem_type() == CGROUP_SUPER_MAGIC {
            remount_read_only(&path)?;
        }
    }

    Ok(())
}

fn is_read_only_cgroup(mount: &Mount) -> bool {
    mount.typ().as_deref() == Some("cgroup") && mount.options().iter().flatten().any(|option| option == "ro")
}

fn remount_read_only(path: &Path) -> nix::Result<()> {
    const NONE: Option<&str> = None;
    let restrictions = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;

    mount(NONE, path, NONE, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | restrictions, NONE)
}

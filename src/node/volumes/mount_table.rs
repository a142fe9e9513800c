//! Asks the kernel whether any process has a directory mounted. Unlike API objects, this evidence survives restores, forced
//! deletions and restarts of the agent.

use raftsman_sys::Mount;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::Path;

/// Whether `directory`, or anything in it, is mounted outside itself in any mount namespace. Blocks.
pub(crate) fn is_mounted_elsewhere(directory: &Path) -> io::Result<bool> {
    let directory = fs::canonicalize(directory)?;
    let own = Mount::all()?;
    let holders = own.iter().filter_map(|mount| Some((mount, directory.strip_prefix(&mount.point).ok()?)));
    // Of equally deep mounts `max_by_key` gives the last, which is the visible one.
    let holder = holders.max_by_key(|(mount, _)| mount.point.components().count());
    let (holder, below) = holder.ok_or_else(|| io::Error::other("no mounted file system contains the directory"))?;

    let root = holder.root.join(below);
    let exposes = |mount: &Mount| {
        mount.device == holder.device && mount.root.starts_with(&root) && !mount.point.starts_with(&directory)
    };

    let mut inspected = HashSet::new();
    for entry in fs::read_dir("/proc")? {
        let process = entry?.path();
        // Not a process, or one that has exited.
        let Ok(namespace) = fs::read_link(process.join("ns/mnt")) else { continue };
        if inspected.contains(&namespace) {
            continue;
        }

        let Ok(table) = Mount::of_process(&process) else { continue };
        if table.iter().any(exposes) {
            return Ok(true);
        }
        inspected.insert(namespace);
    }

    Ok(false)
}

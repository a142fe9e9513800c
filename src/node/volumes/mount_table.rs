//! Asks the kernel whether any process has a directory mounted. Unlike API objects, this evidence survives restores, forced
//! deletions and restarts of the agent.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// A line of `/proc/PID/mountinfo`.
pub(crate) struct Mount {
    /// `MAJOR:MINOR` of the file system.
    pub device: String,
    /// The mounted directory, as a path within its file system.
    pub root: PathBuf,
    pub point: PathBuf,
    pub fs_type: String,
}

fn unescape(field: &str) -> PathBuf {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

pub(crate) fn read_table(process: &Path) -> io::Result<Vec<Mount>> {
    let parse = |line: &str| {
        let mut fields = line.split(' ').skip(2);
        Some(Mount {
            device: fields.next()?.to_owned(),
            root: unescape(fields.next()?),
            point: unescape(fields.next()?),
            fs_type: fields.skip_while(|field| *field != "-").nth(1)?.to_owned(),
        })
    };
    Ok(String::from_utf8_lossy(&fs::read(process.join("mountinfo"))?).lines().filter_map(parse).collect())
}

/// Whether `directory`, or anything in it, is mounted outside itself in any mount namespace. Blocks.
pub(crate) fn is_mounted_elsewhere(directory: &Path) -> io::Result<bool> {
    let directory = fs::canonicalize(directory)?;
    let own = read_table(Path::new("/proc/self"))?;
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

        let Ok(table) = read_table(&process) else { continue };
        if table.iter().any(exposes) {
            return Ok(true);
        }
        inspected.insert(namespace);
    }

    Ok(false)
}

//! Keeps the processes that serve a volume from waiting for that volume.
//!
//! That can happen in two ways. Under memory pressure, an allocation waits for the writeback that the process itself must
//! answer. And the last process to leave a mount namespace flushes its file systems before the kernel closes its descriptors,
//! so an engine or keeper that shares a namespace with the volume can hang in its exit, where no signal reaches it.

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use raftsman_sys as sys;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// What a process needs to run, and to start a keeper.
const SYSTEM_PATHS: [&str; 4] = ["/dev", "/proc", "/sys", "/usr/lib"];

/// A protection that the host has refused. Volumes work without it while the host has free memory.
#[derive(Debug, thiserror::Error)]
pub enum MissingProtection {
    #[error("PR_SET_IO_FLUSHER was refused ({0}), so volumes may stall when memory runs out; grant CAP_SYS_RESOURCE")]
    IoFlusher(#[source] io::Error),
    #[error("memory cannot be locked ({0}), so volumes may stall when memory runs out; grant CAP_IPC_LOCK")]
    LockedMemory(#[source] io::Error),
    #[error("oom_score_adj cannot be lowered ({0}), so the OOM killer may interrupt volumes; grant CAP_SYS_RESOURCE")]
    OomExemption(#[source] io::Error),
}

/// Protects an engine's memory, and moves it into a mount namespace in which only `needed_paths` and the system's own
/// directories are certain to stay reachable. They must exist, and include the parent of the volumes' directories and the
/// keeper's program. Mounts below them are left out.
///
/// # Errors
/// The process has already started a thread, which would inherit none of this, or may not create a mount namespace.
pub fn prepare_engine_process(needed_paths: &[&Path]) -> io::Result<Vec<MissingProtection>> {
    if fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("the engine's process must be prepared before it starts a thread"));
    }
    leave_mount_namespace(needed_paths)?;

    let results = [
        sys::set_io_flusher().map_err(MissingProtection::IoFlusher),
        sys::lock_used_memory().map_err(MissingProtection::LockedMemory),
        exempt_from_oom_killer().map_err(MissingProtection::OomExemption),
    ];
    Ok(results.into_iter().filter_map(Result::err).collect())
}

pub(crate) fn exempt_from_oom_killer() -> io::Result<()> {
    fs::write("/proc/self/oom_score_adj", "-1000")
}

/// Enters a copy of the mount namespace, and drops every mount that does not lead to a needed path. A copy that stayed would
/// keep its file system in use after its owner has unmounted it.
pub(crate) fn leave_mount_namespace(needed_paths: &[&Path]) -> io::Result<()> {
    let mut needed: Vec<PathBuf> = SYSTEM_PATHS.map(PathBuf::from).into();
    for path in needed_paths {
        // A symlink needs the mount that it is on, and the one that it leads to.
        needed.push(std::path::absolute(path)?);
        needed.push(fs::canonicalize(path)?);
    }

    std::env::set_current_dir("/")?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Otherwise the unmounts below would propagate to the host.
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>)?;

    // Outermost first: a lazy unmount takes the submounts along, so no path is looked up in a volume that nobody serves.
    let mut last_dropped: Option<PathBuf> = None;
    let mut points = sys::mounts_below(Path::new("/"))?;
    points.sort();
    for point in points {
        let is_needed = needed.iter().any(|path| path.starts_with(&point));
        let is_gone = last_dropped.as_ref().is_some_and(|outer| point != *outer && point.starts_with(outer));
        if !is_needed && !is_gone {
            sys::detach(&point)?;
            last_dropped = Some(point);
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_with_threads_is_refused() {
        let error = std::thread::spawn(|| prepare_engine_process(&[])).join().unwrap().unwrap_err();

        assert!(error.to_string().contains("before it starts a thread"), "{error}");
    }
}

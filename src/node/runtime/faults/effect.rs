//! What a fault does to a container's cgroup, and how that ends.

use crate::PodsConfig;
use crate::cgroup::{self, Freezer, Hierarchies, cgroup_path};
use nix::sys::stat::{major, minor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PAUSE_PASSES: usize = 100;
/// Each waits a second. A process that syncs a file freezes only once the disk has responded.
const FREEZE_ATTEMPTS: usize = 5;

/// A fault of one container.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Effect {
    /// Uses signals. SIGCONT does not thaw a fenced pod.
    Pause,
    /// Not a fault but part of a backup, which the container must not notice. Fencing freezes the pod's cgroup, above the
    /// container's, so the end of this does not thaw a fenced pod.
    Freeze,
    BurnCpu {
        workers: u32,
    },
    HoldMemory {
        bytes: u64,
    },
    LimitWrites {
        device: u64,
        iops: u32,
    },
    /// Kills the container when the fault ends, so that it restarts on recovered volumes.
    KillAtEnd,
}

impl Effect {
    /// Runs in the helper process.
    pub(super) fn apply(self, group: &str) -> io::Result<()> {
        match self {
            Self::Pause => pause(group),
            Self::Freeze => freeze(group),
            Self::BurnCpu { workers } => {
                join(group)?;
                (0..workers).try_for_each(|_| std::thread::Builder::new().spawn(burn_cpu).map(drop))
            }
            Self::HoldMemory { .. } => join(group),
            Self::LimitWrites { device, iops } => limit_writes(group, device, Some(iops)),
            Self::KillAtEnd => Ok(()),
        }
    }

    /// Idempotent.
    pub(super) fn end(self, group: &str) -> io::Result<()> {
        let processes = cgroup::processes(&Hierarchies::detect()?, group);
        if processes.is_empty() {
            return Ok(());
        }

        match self {
            Self::Pause => {
                processes.into_iter().for_each(|pid| raftsman_sys::kill_pid(pid, libc::SIGCONT));
                Ok(())
            }
            Self::Freeze => freezer(group)?.thaw(),
            Self::BurnCpu { .. } | Self::HoldMemory { .. } => Ok(()),
            Self::LimitWrites { device, .. } => limit_writes(group, device, None),
            Self::KillAtEnd => kill(group),
        }
    }
}

/// The cgroup of one run of a container.
pub fn container_cgroup(cgroup_parent: &str, uid: &str, id: &str) -> String {
    format!("{}/{id}", PodsConfig::new("", cgroup_parent).pod_cgroup(uid))
}

/// Kills a container's processes, and waits for them.
pub fn kill(group: &str) -> io::Result<()> {
    cgroup::kill_all(&Hierarchies::detect()?, group, KILL_TIMEOUT)
}

/// Sets or lifts the limit on a cgroup's writes per second to a block device.
pub fn limit_writes(group: &str, device: u64, iops: Option<u32>) -> io::Result<()> {
    let hierarchies = Hierarchies::detect()?;
    let device = format!("{}:{}", major(device), minor(device));
    let write = |file: &Path, text: &str| {
        fs::write(file, text).map_err(|error| {
            io::Error::other(format!("block I/O throttling is not available: {}: {error}", file.display()))
        })
    };

    if let Some(blkio) = hierarchies.controller("blkio") {
        let file = cgroup_path(blkio.mount, group).join("blkio.throttle.write_iops_device");
        return write(&file, &format!("{device} {}", iops.unwrap_or(0)));
    }

    let mount = hierarchies.v2_mount().ok_or_else(|| io::Error::other("this kernel has no block I/O controller"))?;
    let mut directory = mount.to_owned();
    for name in group.split('/').filter(|name| !name.is_empty()) {
        write(&directory.join("cgroup.subtree_control"), "+io")?;
        directory.push(name);
    }

    let limit = iops.map_or_else(|| "max".to_owned(), |iops| iops.to_string());
    write(&directory.join("io.max"), &format!("{device} wiops={limit}"))
}

fn freezer(group: &str) -> io::Result<Freezer> {
    Freezer::new(&Hierarchies::detect()?, group).ok_or_else(|| io::Error::other("this host has no cgroup freezer"))
}

fn freeze(group: &str) -> io::Result<()> {
    let freezer = freezer(group)?;
    let frozen =
        (1..FREEZE_ATTEMPTS).fold(freezer.freeze_and_wait(), |last, _| last.or_else(|_| freezer.freeze_and_wait()));

    // A container that has just ended writes nothing either.
    if freezer.exists() { frozen } else { Ok(()) }
}

/// Repeats until no process has forked in the meantime.
fn pause(group: &str) -> io::Result<()> {
    let hierarchies = Hierarchies::detect()?;
    let mut stopped = BTreeSet::new();

    for _ in 0..MAX_PAUSE_PASSES {
        let mut running = cgroup::processes(&hierarchies, group);
        running.retain(|pid| stopped.insert(*pid));
        if stopped.is_empty() {
            return Err(io::Error::other("the container has no processes"));
        }
        if running.is_empty() {
            return Ok(());
        }

        running.into_iter().for_each(|pid| raftsman_sys::kill_pid(pid, libc::SIGSTOP));
    }

    Err(io::Error::other("the container keeps starting processes"))
}

/// Moves this process into the container's cgroup, without the agent's priority and OOM protection.
fn join(group: &str) -> io::Result<()> {
    fs::write("/proc/self/oom_score_adj", "1000")?;
    raftsman_sys::set_nice(0);

    // A container has no group in some v1 hierarchies, such as systemd's.
    let paths = Hierarchies::detect()?.paths(group);
    let existing: Vec<_> = paths.iter().filter(|path| path.exists()).collect();
    if existing.is_empty() {
        return Err(io::Error::other("the container has ended"));
    }

    existing.iter().try_for_each(|path| fs::write(path.join("cgroup.procs"), std::process::id().to_string()))
}

fn burn_cpu() {
    loop {
        std::hint::spin_loop();
    }
}

//! Disk faults: a host's disk is slow, full, read-only, hung or failed.

use super::{Fault, ensure_on_disk};
use crate::lab::{HostResource, Lab, run, try_run};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The cgroup v1 per-device limit. It is set on the root cgroup, where the journal thread, the main writer, runs.
const CGROUP_V1_WRITE_IOPS: &str = "/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device";
/// cgroup v2 has no limits on the root cgroup, so the host's cgroup is limited instead. That covers what its process
/// writes and syncs and, on ext4, what the journal writes on its behalf.
const CGROUP_V2_ROOT: &str = "/sys/fs/cgroup";
/// The longest that a master takes to exit after its store has failed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

pub enum DiskFaultKind {
    /// Limited to this many writes per second.
    Slow(u32),
    /// No free space.
    Full,
    /// The file system remounted itself read-only after an error.
    ReadOnly,
    /// Writes block until the file system is thawed.
    Hung,
    /// Every call fails.
    Failed,
}

pub struct DiskFault {
    host: String,
    kind: DiskFaultKind,
    injected: bool,
}

impl DiskFault {
    pub(super) fn new(host: String, kind: DiskFaultKind) -> Self {
        Self { host, kind, injected: false }
    }

    fn throttle(&self, lab: &Lab, iops: u32) -> Result<()> {
        let device = lab.disks.device(&self.host)?;
        let number = std::fs::read_to_string(format!("/sys/block/{device}/dev"))?;
        if Path::new(CGROUP_V1_WRITE_IOPS).exists() {
            return std::fs::write(CGROUP_V1_WRITE_IOPS, format!("{} {iops}", number.trim()))
                .context(CGROUP_V1_WRITE_IOPS);
        }
        let group = Path::new("raftsman").join(&lab.cluster.name).join(&self.host);
        // Enable the controller at every level of the hierarchy.
        let mut ancestor = PathBuf::from(CGROUP_V2_ROOT);
        for name in std::iter::once(std::ffi::OsStr::new("")).chain(group.iter()) {
            ancestor.push(name);
            std::fs::write(ancestor.join("cgroup.subtree_control"), "+io")
                .with_context(|| format!("the io controller of {}", ancestor.display()))?;
        }
        let file = Path::new(CGROUP_V2_ROOT).join(&group).join("host").join("io.max");
        std::fs::write(&file, io_max(number.trim(), iops)).with_context(|| file.display().to_string())
    }

    fn ballast(&self, lab: &Lab) -> PathBuf {
        lab.disks.mount_point(&self.host).join("ballast")
    }

    /// A master whose disk was full may still be shutting down, and a start would mistake it for running.
    fn await_ready_or_exit(&self, lab: &Lab) {
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        let is_ready = || {
            let output = lab.cluster.kubectl_at(&self.host, &["get", "--raw", "/readyz", "--request-timeout=2s"]);
            output.and_then(|output| output.ok()).is_ok()
        };
        while self.host.starts_with('m') && Instant::now() < deadline && lab.pid(&self.host).is_some() && !is_ready() {
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Recovers as an administrator would: kills the process, remounts the disk and restarts the host.
    fn remount(&self, lab: &Lab) -> Result<()> {
        let pid = lab.pid(&self.host);
        lab.signal(&self.host, Signal::SIGKILL)?;
        lab.wait_for_exit(&self.host, pid)?;
        lab.host("kill", &self.host)?;
        lab.disks.unmount(&self.host)?;
        lab.disks.mount(&self.host)?;
        lab.start(&self.host)
    }
}

/// A line of `io.max`; zero is no limit.
fn io_max(device: &str, iops: u32) -> String {
    let limit = if iops == 0 { "max".to_owned() } else { iops.to_string() };
    format!("{device} wiops={limit}")
}

impl Fault for DiskFault {
    fn describe(&self) -> String {
        let state = match self.kind {
            DiskFaultKind::Slow(iops) => format!("slow: {iops} writes/s"),
            DiskFaultKind::Full => "full".to_owned(),
            DiskFaultKind::ReadOnly => "read-only".to_owned(),
            DiskFaultKind::Hung => "hanging".to_owned(),
            DiskFaultKind::Failed => "failing (EIO)".to_owned(),
        };
        format!("disk of {} {state}", self.host)
    }

    fn impact(&self) -> FaultImpact {
        FaultImpact { slow: matches!(self.kind, DiskFaultKind::Slow(_)), ..FaultImpact::from_hosts(&[&self.host]) }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        let parts: &[HostResource] = match self.kind {
            DiskFaultKind::Slow(_) | DiskFaultKind::Full => &[HostResource::Disk],
            // A node's pods go down with it.
            _ if self.host.starts_with('n') => &HostResource::ALL,
            // The process is restarted, or blocks in the kernel and cannot even be killed.
            DiskFaultKind::ReadOnly | DiskFaultKind::Hung | DiskFaultKind::Failed => {
                &[HostResource::Disk, HostResource::Process]
            }
        };
        HostResource::on_hosts(&[&self.host], parts)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        ensure_on_disk(lab, &self.host)?;
        self.injected = true;
        match self.kind {
            DiskFaultKind::Slow(iops) => self.throttle(lab, iops),
            DiskFaultKind::Full => {
                let free_space =
                    run("stat", &["-f", "-c", "%a %S", &lab.disks.mount_point(&self.host).to_string_lossy()])?;
                let mut numbers = free_space.split_whitespace().filter_map(|field| field.parse::<u64>().ok());
                let bytes = numbers.next().unwrap_or(0) * numbers.next().unwrap_or(0);
                // Allocate most of the space at once, then write until the disk is full; the rest also holds the file's
                // metadata.
                let bulk = bytes / 100 * 98;
                run("fallocate", &["-l", &bulk.to_string(), &self.ballast(lab).to_string_lossy()])?;
                let mut file = std::fs::OpenOptions::new().append(true).open(self.ballast(lab))?;
                for block in [1 << 16, 1 << 12] {
                    let zeroes = vec![0; block];
                    while file.write_all(&zeroes).is_ok() {}
                }
                Ok(())
            }
            DiskFaultKind::ReadOnly => lab.disks.trigger_fs_error(&self.host),
            DiskFaultKind::Hung => {
                run("fsfreeze", &["-f", &lab.disks.mount_point(&self.host).to_string_lossy()]).map(drop)
            }
            DiskFaultKind::Failed => lab.disks.shut_down(&self.host),
        }
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        if !self.injected {
            return Ok(());
        }
        match self.kind {
            DiskFaultKind::Slow(_) => {
                self.throttle(lab, 0)?;
                lab.start(&self.host)
            }
            DiskFaultKind::Full => {
                std::fs::remove_file(self.ballast(lab)).context("ballast")?;
                self.await_ready_or_exit(lab);
                // The process may have exited because the disk was full.
                lab.start(&self.host)
            }
            DiskFaultKind::Hung => {
                try_run("fsfreeze", &["-u", &lab.disks.mount_point(&self.host).to_string_lossy()]);
                if lab.is_dying(&self.host) {
                    // The process was killed but could not exit until now, and a start would mistake it for running.
                    lab.wait_for_exit(&self.host, lab.pid(&self.host))?;
                }
                lab.start(&self.host)
            }
            DiskFaultKind::ReadOnly | DiskFaultKind::Failed => self.remount(lab),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_max_sets_and_lifts_the_limit() {
        assert_eq!((io_max("7:3", 15), io_max("7:3", 0)), ("7:3 wiops=15".to_owned(), "7:3 wiops=max".to_owned()));
    }

    #[test]
    fn fault_that_restarts_a_process_claims_it() {
        let parts = |kind| DiskFault::new("m1".to_owned(), kind).resources();
        assert!(parts(DiskFaultKind::Hung).contains(&("m1".to_owned(), HostResource::Process)));
        assert!(!parts(DiskFaultKind::Full).contains(&("m1".to_owned(), HostResource::Process)));
        let node = DiskFault::new("n1".to_owned(), DiskFaultKind::ReadOnly).resources();
        assert!(node.contains(&("n1".to_owned(), HostResource::Pods)), "a node goes down with all its pods");
    }
}

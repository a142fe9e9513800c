//! Disk faults: a host's disk is slow, full, read-only, hung or failed.

use super::{Fault, ensure_on_disk};
use crate::lab::{HostResource, Lab, run, try_run};
use crate::record::FaultImpact;
use anyhow::Result;
use nix::sys::signal::Signal;
use raftsman_runtime::faults::{disk, limit_writes};
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const CGROUP_V1_BLKIO: &str = "/sys/fs/cgroup/blkio";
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
    ballast: Option<File>,
}

impl DiskFault {
    pub(super) fn new(host: String, kind: DiskFaultKind) -> Self {
        Self { host, kind, injected: false, ballast: None }
    }

    /// Limits the root cgroup on v1, where the journal thread, the main writer, runs. On v2 the root has no limits, but the
    /// host's cgroup covers what the journal writes on its behalf.
    fn throttle(&self, lab: &Lab, iops: Option<u32>) -> Result<()> {
        let device = std::fs::metadata(format!("/dev/{}", lab.disks.device(&self.host)?))?.rdev();
        let host_group = format!("/raftsman/{}/{}/host", lab.cluster.name, self.host);
        let group = if Path::new(CGROUP_V1_BLKIO).exists() { "/" } else { host_group.as_str() };

        Ok(limit_writes(group, device, iops)?)
    }

    /// A master whose disk was full may still be shutting down, and a start would mistake it for running.
    fn await_ready_or_exit(&self, lab: &Lab) {
        let is_ready = || {
            let output = lab.cluster.kubectl_at(&self.host, &["get", "--raw", "/readyz", "--request-timeout=2s"]);
            output.and_then(|output| output.ok()).is_ok()
        };
        let is_decided = || Ok(!self.host.starts_with('m') || lab.pid(&self.host).is_none() || is_ready());

        // A master may stay unready because of another fault.
        let _ = lab.cluster.wait("the master is ready or has exited", SHUTDOWN_TIMEOUT, is_decided);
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
            DiskFaultKind::Slow(iops) => self.throttle(lab, Some(iops)),
            DiskFaultKind::Full => {
                self.ballast = Some(disk::fill(&lab.disks.mount_point(&self.host))?);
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
                self.throttle(lab, None)?;
                lab.start(&self.host)
            }
            DiskFaultKind::Full => {
                self.ballast = None;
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
    fn fault_that_restarts_a_process_claims_it() {
        let parts = |kind| DiskFault::new("m1".to_owned(), kind).resources();
        assert!(parts(DiskFaultKind::Hung).contains(&("m1".to_owned(), HostResource::Process)));
        assert!(!parts(DiskFaultKind::Full).contains(&("m1".to_owned(), HostResource::Process)));
        let node = DiskFault::new("n1".to_owned(), DiskFaultKind::ReadOnly).resources();
        assert!(node.contains(&("n1".to_owned(), HostResource::Pods)), "a node goes down with all its pods");
    }
}

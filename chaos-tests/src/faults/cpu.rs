//! CPU starvation: limits a host's raftsman process, or everything on the host, to a tiny CPU quota.

use super::{Fault, NoTarget};
use crate::lab::{HostResource, Lab, run};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// CFS period in microseconds.
const CFS_PERIOD_US: u32 = 100_000;
const CGROUP_V1_CPU: &str = "/sys/fs/cgroup/cpu";

pub struct CpuStarvation {
    host: String,
    percent: u32,
    /// Also starve the host's pods and their supervisors.
    includes_pods: bool,
}

/// The cgroup that carries the limit. With cgroup v1, processes that have no cgroup of their own are moved into a
/// dedicated one, the second path.
enum Cgroup {
    V1(PathBuf, PathBuf),
    V2(PathBuf),
}

impl CpuStarvation {
    pub(super) fn process(host: String, percent: u32) -> Self {
        Self { host, percent, includes_pods: false }
    }

    pub(super) fn host(host: String, percent: u32) -> Self {
        Self { host, percent, includes_pods: true }
    }

    fn group(&self, lab: &Lab) -> Cgroup {
        let below = Path::new("raftsman").join(&lab.cluster.name).join(&self.host);
        if Path::new(CGROUP_V1_CPU).join("tasks").exists() {
            let host = Path::new(CGROUP_V1_CPU).join(&below);
            let starved = Path::new(CGROUP_V1_CPU).join(&below).join("starved");
            Cgroup::V1(if self.includes_pods { host } else { starved.clone() }, starved)
        } else {
            let host = Path::new("/sys/fs/cgroup").join(below);
            Cgroup::V2(if self.includes_pods { host } else { host.join("host") })
        }
    }

    /// The processes to limit that are not in a pod's cgroup.
    fn pids(&self, lab: &Lab, host_pid: i32) -> Vec<i32> {
        let pod_processes = if self.includes_pods { lab.supervisors(&self.host) } else { Default::default() };
        let master = raftsman_local::host::child_master(host_pid);

        [host_pid].into_iter().chain(master).chain(pod_processes.supervisors).chain(pod_processes.guards).collect()
    }
}

/// Moves a process into a cgroup, ignoring one that has just exited.
fn move_to_cgroup(group: &Path, pid: i32) -> Result<()> {
    let enter = || match std::fs::write(group.join("cgroup.procs"), pid.to_string()) {
        Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => Ok(()),
        entered => entered,
    };

    let mut entered = enter();
    if entered.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::InvalidInput) {
        // A master's Raft thread currently has real-time priority, and the cgroup has no real-time budget
        // (sched-rt-group).
        run("chrt", &["--all-tasks", "--other", "--pid", "0", &pid.to_string()])?;
        entered = enter();
    }

    entered.with_context(|| format!("move process {pid} to {}", group.display()))
}

impl Fault for CpuStarvation {
    fn describe(&self) -> String {
        let scope = if self.includes_pods { "everything on" } else { "process of" };
        format!("{scope} {} limited to {} % of a CPU", self.host, self.percent)
    }

    fn impact(&self) -> FaultImpact {
        let impact = if self.includes_pods {
            FaultImpact::from_hosts(&[&self.host])
        } else {
            FaultImpact::from_process(&self.host)
        };
        FaultImpact { slow: true, ..impact }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        let parts: &[HostResource] =
            if self.includes_pods { &[HostResource::Process, HostResource::Pods] } else { &[HostResource::Process] };
        HostResource::on_hosts(&[&self.host], parts)
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let pid = lab.pid(&self.host).ok_or_else(|| NoTarget(format!("{} is not running", self.host)))?;
        let quota = CFS_PERIOD_US / 100 * self.percent;

        match self.group(lab) {
            Cgroup::V1(dir, starved) => {
                std::fs::create_dir_all(&starved)?;
                std::fs::write(dir.join("cpu.cfs_period_us"), CFS_PERIOD_US.to_string())?;
                std::fs::write(dir.join("cpu.cfs_quota_us"), quota.to_string())?;
                self.pids(lab, pid).into_iter().try_for_each(|pid| move_to_cgroup(&starved, pid))
            }
            Cgroup::V2(dir) => {
                let file = dir.join("cpu.max");
                std::fs::write(&file, format!("{quota} {CFS_PERIOD_US}"))
                    .with_context(|| format!("{}: is the cpu controller enabled for this cgroup?", file.display()))
            }
        }
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        match self.group(lab) {
            Cgroup::V1(dir, starved) if starved.exists() => {
                std::fs::write(dir.join("cpu.cfs_quota_us"), "-1")?;

                // Move back the processes that were put there, and any that they have started since.
                let pids = std::fs::read_to_string(starved.join("cgroup.procs"))?;
                pids.lines()
                    .filter_map(|line| line.parse().ok())
                    .try_for_each(|pid| move_to_cgroup(Path::new(CGROUP_V1_CPU), pid))?;

                // Removal may fail right after the processes leave; `down` removes the cgroup then.
                let _ = std::fs::remove_dir(starved);
                Ok(())
            }
            Cgroup::V2(dir) if dir.exists() => {
                std::fs::write(dir.join("cpu.max"), format!("max {CFS_PERIOD_US}")).context("cpu.max")
            }
            _ => Ok(()),
        }
    }
}

//! Signals one process of one pod: its supervisor, the guard of a fenced pod, or a container's init process.

use super::{Fault, NoTarget};
use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The process that supervises a pod.
    Supervisor,
    /// The process beside the supervisor that freezes a fenced pod when its fencing lease expires.
    Guard,
    /// A container's init process.
    Container,
}

pub struct PodFault {
    node: String,
    pick: u64,
    signal: Signal,
    target: Target,
    pid: Option<i32>,
}

impl PodFault {
    pub(super) fn boxed(node: String, pick: u64, signal: Signal, target: Target) -> Box<dyn Fault> {
        Box::new(Self { node, pick, signal, target, pid: None })
    }

    fn candidate_pids(&self, lab: &Lab) -> Vec<i32> {
        match self.target {
            Target::Supervisor => {
                lab.supervisors(&self.node).supervisors.into_iter().filter(|pid| !is_resolver(*pid)).collect()
            }
            Target::Guard => lab.supervisors(&self.node).guards,
            Target::Container => lab.containers(&self.node),
        }
    }
}

/// The node's DNS resolver shares the supervisors' cgroup, but clients notice when it stops.
fn is_resolver(pid: i32) -> bool {
    let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    command_line.split(|byte| *byte == 0).nth(1) == Some(b"name-resolver".as_slice())
}

impl Fault for PodFault {
    fn describe(&self) -> String {
        let process = match self.target {
            Target::Supervisor => "a pod's supervisor",
            Target::Guard => "a fenced pod's guard",
            Target::Container => "a container",
        };
        format!("{} to {process} on {}", self.signal.as_str(), self.node)
    }

    fn impact(&self) -> FaultImpact {
        // Requests from other nodes also reach the container. Supervisors and guards are invisible to clients.
        FaultImpact { pods: self.target == Target::Container, ..FaultImpact::default() }
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.node], &[HostResource::Pods])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let mut pids = self.candidate_pids(lab);
        pids.sort_unstable();
        let at = usize::try_from(self.pick).unwrap_or_default() % pids.len().max(1);
        let no_target = || NoTarget(format!("no such process runs on {}", self.node));
        let pid = *pids.get(at).ok_or_else(no_target)?;
        self.pid = Some(pid);
        match kill(Pid::from_raw(pid), self.signal) {
            Ok(()) => Ok(()),
            Err(Errno::ESRCH) => Err(NoTarget("the process has already exited".to_owned()).into()),
            Err(error) => Err(error).with_context(|| format!("{} to {pid}", self.signal)),
        }
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        let stopped = self.pid.filter(|_| self.signal == Signal::SIGSTOP);
        // The PID may have been reused by now.
        if let Some(pid) = stopped.filter(|pid| self.candidate_pids(lab).contains(pid)) {
            match kill(Pid::from_raw(pid), Signal::SIGCONT) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => return Err(error).with_context(|| format!("SIGCONT to {pid}")),
            }
        }
        Ok(())
    }
}

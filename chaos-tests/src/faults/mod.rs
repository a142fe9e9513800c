//! The faults of a chaos run, one file per kind. Each can be injected, healed and described.
//!
//! Host loss, delay, and slow, full and failed disks share their code with `raftsman chaos`, as do the reports. The
//! other faults act on what that command does not target: bridge ports, clocks and single processes.

mod certificate;
mod clock;
mod container;
mod cpu;
mod delay;
mod disaster;
mod disk;
mod host;
mod link;
mod members;
mod partition;
mod power;
mod process;
mod quorum;
mod relay;
mod rolling;

pub(crate) use certificate::sign_expired_copy;

pub(crate) use delay::DelayedLink;
pub(crate) use disaster::rolls_back;
pub(crate) use power::PowerCut;

use crate::lab::{HostResource, Lab};
use crate::record::FaultImpact;
use crate::schedule::{FaultSpec, HostSelector};
use anyhow::Result;
use container::{PodFault, Target};
use disaster::{Disaster, Procedure};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// A fault bound to specific hosts.
pub trait Fault: Send {
    /// A human-readable description.
    fn describe(&self) -> String;

    /// The disruption that the fault may cause.
    fn impact(&self) -> FaultImpact;

    /// The host resources that the fault needs exclusively.
    fn resources(&self) -> BTreeSet<(String, HostResource)>;

    /// How long to wait for those resources; `None`: for the fault's scheduled duration.
    fn claim_timeout(&self) -> Option<Duration> {
        None
    }

    /// Whether the fault lasts until it is healed, rather than ending once it is injected.
    fn lasts_until_healed(&self) -> bool {
        true
    }

    /// Whether the fault is a request to the cluster, which may reject it while other faults are active.
    fn is_cluster_request(&self) -> bool {
        false
    }

    /// How long to retry a healing request that the cluster rejects while other faults are active. The default outlasts a
    /// quorum loss and the masters' restart.
    fn heal_timeout(&self) -> Duration {
        Duration::from_secs(120)
    }

    /// Injects the fault.
    ///
    /// # Errors
    /// Injection failed; [`Fault::heal`] is still called.
    fn inject(&mut self, lab: &Lab) -> Result<()>;

    /// Undoes as much of the fault as was injected.
    ///
    /// # Errors
    /// The fault could not be undone.
    fn heal(&mut self, lab: &Lab) -> Result<()>;
}

/// The fault has no target because of other faults. It is skipped, and this is not a failure.
#[derive(Debug)]
pub struct NoTarget(pub String);

impl fmt::Display for NoTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NoTarget {}

/// Error context: the fault was injected, but its effect could not be observed. This is a failure unless another fault
/// explains it.
#[derive(Debug)]
pub struct Unconfirmed;

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the host did not confirm the fault's effect")
    }
}

/// Fails with `NoTarget` unless the host's directory is on its own test disk.
fn ensure_on_disk(lab: &Lab, host: &str) -> Result<()> {
    match lab.is_on_disk(host) {
        true => Ok(()),
        false => Err(NoTarget(format!("{host} was replaced and is no longer on its test disk")).into()),
    }
}

/// Builds a step's fault. `resolve_host` maps a [`HostSelector`] to the host that it currently denotes; `number` is the
/// step's index.
///
/// # Errors
/// A host is unknown.
pub fn build(
    spec: &FaultSpec,
    number: usize,
    resolve_host: &dyn Fn(&HostSelector) -> Result<String>,
) -> Result<Box<dyn Fault>> {
    let pod = |process, signal, target: &HostSelector, pick| {
        Ok::<_, anyhow::Error>(PodFault::boxed(resolve_host(target)?, pick, signal, process))
    };
    let resolve_all = |target: &[HostSelector]| target.iter().map(resolve_host).collect::<Result<Vec<String>>>();

    Ok(match spec {
        FaultSpec::Kill { who: target } => process::ProcessFault::boxed(resolve_host(target)?, Signal::SIGKILL),
        FaultSpec::Terminate { who: target } => process::ProcessFault::boxed(resolve_host(target)?, Signal::SIGTERM),
        FaultSpec::Pause { who: target } => process::ProcessFault::boxed(resolve_host(target)?, Signal::SIGSTOP),
        FaultSpec::KillSupervisor { who: target, pick } => pod(Target::Supervisor, Signal::SIGKILL, target, *pick)?,
        FaultSpec::TerminateSupervisor { who: target, pick } => {
            pod(Target::Supervisor, Signal::SIGTERM, target, *pick)?
        }
        FaultSpec::PauseSupervisor { who: target, pick } => pod(Target::Supervisor, Signal::SIGSTOP, target, *pick)?,
        FaultSpec::KillContainer { who: target, pick } => pod(Target::Container, Signal::SIGKILL, target, *pick)?,
        FaultSpec::TerminateContainer { who: target, pick } => pod(Target::Container, Signal::SIGTERM, target, *pick)?,
        FaultSpec::PauseContainer { who: target, pick } => pod(Target::Container, Signal::SIGSTOP, target, *pick)?,
        FaultSpec::KillGuard { who: target, pick } => pod(Target::Guard, Signal::SIGKILL, target, *pick)?,
        FaultSpec::TerminateGuard { who: target, pick } => pod(Target::Guard, Signal::SIGTERM, target, *pick)?,
        FaultSpec::PauseGuard { who: target, pick } => pod(Target::Guard, Signal::SIGSTOP, target, *pick)?,
        FaultSpec::HostLoss { who: target } => Box::new(host::HostLoss { host: resolve_host(target)? }),
        FaultSpec::Unplug { who: target } => Box::new(host::Unplug { host: resolve_host(target)? }),
        FaultSpec::PowerCut { who: target } => Box::new(power::PowerCut::new(resolve_all(target)?)),
        FaultSpec::Partition { from, to, one_way } => {
            Box::new(partition::Partition::new(number, resolve_all(from)?, resolve_all(to)?, *one_way))
        }
        FaultSpec::Flap { from, to, period_ms } => Box::new(partition::Flap::new(
            number,
            resolve_all(from)?,
            resolve_all(to)?,
            Duration::from_millis(*period_ms),
        )),
        FaultSpec::Loss { who: target, percent } => {
            Box::new(link::LinkFault { host: resolve_host(target)?, kind: link::LinkFaultKind::Loss(*percent) })
        }
        FaultSpec::Duplicate { who: target, percent } => {
            Box::new(link::LinkFault { host: resolve_host(target)?, kind: link::LinkFaultKind::Duplicate(*percent) })
        }
        FaultSpec::SlowLink { who: target, kbit } => {
            Box::new(link::LinkFault { host: resolve_host(target)?, kind: link::LinkFaultKind::Rate(*kbit) })
        }
        FaultSpec::Delay { who: target, ms } => {
            Box::new(delay::Delay::new(resolve_host(target)?, Duration::from_millis(*ms)))
        }
        FaultSpec::SlowDisk { who: target, iops } => {
            Box::new(disk::DiskFault::new(resolve_host(target)?, disk::DiskFaultKind::Slow(*iops)))
        }
        FaultSpec::FullDisk { who: target } => {
            Box::new(disk::DiskFault::new(resolve_host(target)?, disk::DiskFaultKind::Full))
        }
        FaultSpec::ReadOnlyDisk { who: target } => {
            Box::new(disk::DiskFault::new(resolve_host(target)?, disk::DiskFaultKind::ReadOnly))
        }
        FaultSpec::HungDisk { who: target } => {
            Box::new(disk::DiskFault::new(resolve_host(target)?, disk::DiskFaultKind::Hung))
        }
        FaultSpec::FailedDisk { who: target } => {
            Box::new(disk::DiskFault::new(resolve_host(target)?, disk::DiskFaultKind::Failed))
        }
        FaultSpec::Starve { who: target, percent } => {
            Box::new(cpu::CpuStarvation::process(resolve_host(target)?, *percent))
        }
        FaultSpec::StarveHost { who: target, percent } => {
            Box::new(cpu::CpuStarvation::host(resolve_host(target)?, *percent))
        }
        FaultSpec::ClockJump { who: target, seconds } => {
            Box::new(clock::ClockJump { host: resolve_host(target)?, seconds: *seconds })
        }
        FaultSpec::ExpiredCertificate { who: target } => {
            Box::new(certificate::ExpiredCertificate::new(resolve_host(target)?))
        }
        FaultSpec::RollingRestart => Box::new(rolling::RollingRestart),
        FaultSpec::Transfer { who: target } => Box::new(members::TransferLeadership { to: resolve_host(target)? }),
        FaultSpec::AddMaster => Box::new(members::AddHost::master()),
        FaultSpec::AddNode => Box::new(members::AddHost::node()),
        FaultSpec::ReplaceMaster { who: target } => Box::new(members::ReplaceMaster::new(resolve_host(target)?)),
        FaultSpec::QuorumLoss { who: target } => Box::new(quorum::QuorumLoss { masters: resolve_all(target)? }),
        FaultSpec::Restore => Box::new(Disaster::new(Procedure::Restore)),
        FaultSpec::Recover { who: target } => Box::new(Disaster::new(Procedure::Recover(resolve_host(target)?))),
        FaultSpec::RollBackDisks => Box::new(Disaster::new(Procedure::RollBackDisks)),
    })
}

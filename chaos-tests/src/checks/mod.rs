//! Invariant checks for chaos runs on real processes, one per file. Each is a pure function of the run record.

mod all_clear;
mod completeness;
mod coverage;
mod cron_job;
mod daemon_set;
mod default_route;
mod deployment;
mod disk_stall;
pub(crate) mod endurance;
mod failed_requests;
mod faults;
mod gaps;
mod identities;
mod identity_failover;
mod jobs;
mod leader_change;
mod log_retention;
mod markers;
mod network_policy;
mod quorum;
mod ranks;
mod recovery;
mod service;
mod shared;
mod streaming;
mod undisturbed;
mod volume_data;
mod watched;

pub(crate) use all_clear::DETECTION_TIME;
pub use coverage::{invariant_names, unexercised_invariants};
pub(crate) use disk_stall::{DISK_STALL_INVARIANT, check_disk_stalls};
pub(crate) use log_retention::{require_retained, require_shipped};
pub use raftsman_chaos::measure::{
    CheckResult, FaultWindows, LeaderTerm, NOT_EXERCISED, fault_windows, leader_terms, times,
};

use crate::record::{OutageKind, RunRecord};

/// An invariant of a chaos run.
pub trait Check: Sync {
    /// A short statement of the invariant.
    fn name(&self) -> &'static str;

    /// Returns a summary of the evidence if the invariant holds, or a description of the violation.
    fn check(&self, record: &RunRecord) -> Result<String, String>;
}

/// Runs all checks that apply to the record.
pub fn check_all(record: &RunRecord) -> Vec<CheckResult> {
    // These hold even if the masters are made to lose acknowledged writes.
    let always: [&dyn Check; 16] = [
        &identities::UniqueIdentities,
        &volume_data::VolumeDurability,
        &markers::Markers,
        &quorum::RunsWithoutQuorum,
        &daemon_set::OneDaemonPerNode,
        &network_policy::PolicyEnforced,
        &default_route::NoDefaultRoute,
        &service::FullService,
        &all_clear::NoFalseAllClear(OutageKind::DeadHost),
        &all_clear::NoFalseAllClear(OutageKind::CutOffHost),
        &all_clear::NoFalseAllClear(OutageKind::FullDisk),
        &all_clear::NoFalseAllClear(OutageKind::LostQuorum),
        &all_clear::NoFalseAllClear(OutageKind::UnreadyWorkload),
        &all_clear::ClearAfterHealing,
        &completeness::Completeness,
        &faults::FaultsInjected,
    ];

    let with_history: [&dyn Check; 17] = [
        &watched::WatchersCaughtUp,
        &streaming::StreamingCommands,
        &log_retention::LogRetention,
        &identity_failover::IdentityFailover,
        &jobs::JobAccounting,
        &cron_job::CronSchedule,
        &deployment::DeploymentBounds,
        &undisturbed::Undisturbed,
        &failed_requests::FailuresExplained,
        &gaps::HostAvailability,
        &gaps::SlowLeader,
        &recovery::WriteRecovery,
        &recovery::SchedulingRecovery,
        &recovery::VipFailover,
        &leader_change::NoDuplicatePods,
        &leader_change::KeepAliveLoss,
        &recovery::NodeRecovery,
    ];

    let check =
        |invariant: &dyn Check| CheckResult { name: invariant.name().to_owned(), outcome: invariant.check(record) };
    let mut all = Vec::new();
    if !record.loses_writes {
        all.extend(shared::check_all(record));
        all.extend(with_history.map(check));
    }
    all.extend(always.map(check));
    all
}

#[cfg(test)]
mod tests;

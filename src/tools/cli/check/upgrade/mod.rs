//! `raftsman check --upgrade`: what this release would reject or run differently in a running cluster.
//!
//! [`gather`] reads a [`Snapshot`](snapshot::Snapshot), the pure [`rules`] judge it, and one [`Report`] presents the result.
//! Only GET requests are sent, and only those that the previous release serves.
//!
//! A change that users must prepare for gets a file in `rules`, and its line in `ALL` there.

mod gate;
mod gather;
mod hosts;
mod report;
mod rules;
mod snapshot;
#[cfg(test)]
mod tests;
mod workload;

pub use gate::UpgradeGate;
pub use hosts::hosts_too_old;

use hosts::Hosts;
use raftsman_client::connect::Cluster;
use raftsman_client::out;
use report::Report;
use std::process::ExitCode;

/// Prints the report. The exit code says whether the upgrade may go ahead.
pub(super) async fn run(cluster: &Cluster) -> anyhow::Result<ExitCode> {
    let hosts = gather::hosts(cluster).await?;
    let window = hosts.check_window();

    // Also outside the window: this is the last chance to check a cluster that is then stopped for its upgrade.
    let report = judge(cluster, hosts).await;
    out!("{report}");
    window?;

    Ok(if report.findings() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn judge(cluster: &Cluster, hosts: Hosts) -> Report {
    let snapshot = gather::snapshot(cluster, hosts, &rules::sources()).await;

    Report::new(rules::apply(&snapshot))
}

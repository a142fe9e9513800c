//! `raftsman status`: tables of masters and nodes, and the list of problems that the masters compute.

mod expiry;
mod last_known;
mod masters;
mod nodes;
mod problems;
mod report;
#[cfg(test)]
mod tests;
mod waiting;

pub use last_known::LastKnown;
pub use masters::{MasterLine, Masters};
pub use nodes::{NodeLine, Nodes};
pub use problems::Problems;
pub use report::{ControlPlane, PodCounts, Report};
pub use waiting::WaitingMaster;

use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use std::process::ExitCode;

/// Hint on how to start masters.
pub const START_HINT: &str =
    "Run `systemctl start raftsman` on a master's machine, or `raftsman up` for a local cluster.";

/// Asks for the summary of a list of nodes or pods.
pub const ACCEPT_SUMMARY: &str = "application/json;as=Summary;g=raftsman.io;v=v1";

/// The flags of `raftsman status` that apply to any cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct StatusFlags {
    /// Also exit with 1 if a workload fails
    #[arg(long)]
    pub workloads: bool,
    /// Output format: json
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    pub output: Option<String>,
}

/// Prints the status. Succeeds if the cluster is known to have no problem.
///
/// # Errors
/// No master responds, or they reject the user's credentials.
pub async fn run(target: &Target, flags: &StatusFlags) -> anyhow::Result<ExitCode> {
    let report = Report::fetch(&Cluster::open(target).await?).await?;

    Ok(report.finish(target, flags))
}

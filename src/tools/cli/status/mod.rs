//! `raftsman status`: the state of the masters, as they report it, and of the nodes, from the API.

mod expiry;
mod host_conflicts;
mod masters;
mod nodes;
mod report;
mod waiting;

pub use expiry::kubeconfig_days;
pub use host_conflicts::host_conflicts;
pub use masters::{MasterLine, Masters};
pub use nodes::{NodeLine, Nodes};
pub use report::{ControlPlane, PodCounts, Report};
pub use waiting::{WaitingMaster, waiting_masters};

use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use std::process::ExitCode;

/// Hint on how to start masters.
pub const START_HINT: &str =
    "Run `systemctl start raftsman` on a master's machine, or `raftsman up` for a local cluster.";

/// Asks for the summary of a list of nodes or pods.
pub const ACCEPT_SUMMARY: &str = "application/json;as=Summary;g=raftsman.io;v=v1";

/// Prints the status. Succeeds if every master is ready and a leader is known.
///
/// # Errors
/// No master responds.
pub async fn run(target: &Target, json: bool) -> anyhow::Result<ExitCode> {
    let api = Cluster::open(target).await?;
    let kubeconfig_days = kubeconfig_days(target);
    let mut report = Report { masters: Masters::fetch(&api).await?, kubeconfig_days, ..Report::default() };

    if report.masters.lost_quorum.is_some() {
        report.problem = Some(format!("Nodes and pods are unknown until quorum is restored. {START_HINT}"));
        report.print(json);
        return Ok(ExitCode::FAILURE);
    }

    let (nodes, federation, waiting) = futures::join!(
        api.get("/api/v1/nodes", ACCEPT_SUMMARY),
        crate::federation::Summary::fetch(&api),
        waiting_masters(&api)
    );

    match nodes {
        Ok(list) => report.nodes = Nodes::from_list(&list),
        Err(error) => report.problem = Some(format!("Failed to list nodes: {error}")),
    }
    report.host_conflicts = host_conflicts(&api).await;
    report.waiting_masters = waiting;
    report.federation = federation;

    report.print(json);
    Ok(if report.masters.is_healthy() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

//! `raftsman check`: tests the pod network and access to the control plane's virtual IP. Pods on every node run
//! connectivity probes, and each failure is reported with advice. `--tenants` and `--upgrade` only read objects instead.

mod capture;
mod fixture;
mod links;
mod plan;
mod report;
mod tenants;
mod upgrade;
mod vip;

pub use upgrade::{UpgradeGate, hosts_too_old};

use anyhow::ensure;
use clap::Args;
use fixture::Fixture;
use futures::{StreamExt, stream};
use plan::{Egress, ExtraTargets, Outcome, Probe, plan};
use raftsman_client::connect::Cluster;
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use std::process::ExitCode;
use std::time::Duration;

const MAX_CONCURRENT_PROBES: usize = 8;

/// `raftsman check`.
#[derive(Debug, Args)]
pub struct CheckOptions {
    #[command(flatten)]
    target: Target,
    /// Instead of testing the network, report what the namespace can still reach or exhaust
    #[arg(long, conflicts_with_all = ["nodes", "image", "egress", "timeout"])]
    tenants: bool,
    /// Instead of testing the network, report what must change before the cluster is upgraded to this release; only reads
    #[arg(long, conflicts_with_all = ["tenants", "nodes", "image", "egress", "timeout"])]
    upgrade: bool,
    /// Test only these nodes [default: all ready nodes]
    #[arg(long, value_delimiter = ',', value_name = "NODE")]
    nodes: Vec<String>,
    /// Image that provides BusyBox's sh, httpd, wget and nc
    #[arg(long, default_value = "busybox:latest", value_name = "IMAGE")]
    image: String,
    /// Also check that pods reach this address outside the cluster by TCP; "none" contacts nothing outside
    #[arg(long, default_value = "none", value_name = "HOST:PORT")]
    egress: Egress,
    /// How long to wait for the pods to start, such as 30s or 1m
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = parse_timeout)]
    timeout: Duration,
}

/// Runs the probes and prints a report; the exit code says whether all passed. The test resources are always removed.
///
/// # Errors
///
/// Fails if no master responds, no node is ready, or the pods do not start.
pub async fn run(options: &CheckOptions) -> anyhow::Result<ExitCode> {
    let cluster = Cluster::open(&options.target).await?;
    if options.tenants {
        return tenants::run(&cluster).await;
    }
    if options.upgrade {
        return upgrade::run(&cluster).await;
    }

    let nodes = fixture::nodes(&cluster, &options.nodes).await?;
    ensure!(nodes.iter().any(|node| node.problem.is_none()), "no node is ready: see `raftsman get nodes`");
    let fixture = Fixture::create(&cluster).await?;
    let checked = tokio::select! {
        checked = check(&cluster, &fixture, options, &nodes) => checked,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    let removed = fixture.delete().await;
    let passed = checked?;
    removed?;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn check(
    cluster: &Cluster,
    fixture: &Fixture,
    options: &CheckOptions,
    nodes: &[plan::Node],
) -> anyhow::Result<bool> {
    let ready: Vec<&str> = nodes.iter().filter(|node| node.problem.is_none()).map(|node| node.name.as_str()).collect();
    raftsman_client::outln!("Starting two pods on each of {} in namespace {} …", ready.join(", "), fixture.namespace());

    let vip = vip::find(cluster).await;
    let endpoints = fixture.deploy(&ready, &options.image, options.timeout).await?;
    let extra_targets = ExtraTargets { vip: vip.as_ref().ok().copied().flatten(), egress: options.egress.clone() };
    let probes = plan(&endpoints, &extra_targets);

    let mut outcomes: Vec<(Probe, Outcome)> = stream::iter(probes)
        .map(|probe| async {
            let outcome = fixture.run_probe(&probe).await;
            (probe, outcome)
        })
        .buffered(MAX_CONCURRENT_PROBES)
        .collect()
        .await;
    outcomes.extend(vip::probe_locally(cluster, vip).await);

    let (text, passed) = report::report(nodes, &outcomes);
    raftsman_client::out!("{text}");
    if options.egress == Egress::None {
        raftsman_client::outln!("skipped pod egress (--egress HOST:PORT checks it)");
    }

    Ok(passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        options: CheckOptions,
    }

    #[test]
    fn nothing_outside_the_cluster_is_contacted_by_default() {
        assert_eq!(TestCli::parse_from(["check"]).options.egress, Egress::None);
    }
}

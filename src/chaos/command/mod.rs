//! `raftsman chaos run`: injects faults into a running cluster and checks that an application stays available.

mod application;
mod budgets;
mod evaluate;
mod hosts;
mod injector;
mod kinds;
mod members;
mod probe;
mod run;
mod strike;
mod via;
mod watch;
mod zones;

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use http::Uri;
use kinds::FaultKind;
use raftsman_client::duration_flags::parse_duration;
use raftsman_local::command::ClusterFlags;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// `raftsman chaos`.
#[derive(Debug, Args)]
pub struct ChaosOptions {
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    #[command(subcommand)]
    command: ChaosCommand,
}

/// Chaos operations.
#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Kill masters, nodes and pods in turn while probing an application; fails if availability is below the threshold,
    /// for use in CI
    Run(Box<RunOptions>),
    /// Inject one self-reverting fault into this machine (used by `chaos run --via`)
    Strike(strike::StrikeOptions),
}

/// `raftsman chaos run`.
#[derive(Debug, Args)]
pub(super) struct RunOptions {
    /// URL of the application, probed five times per second; may be repeated
    #[arg(long, value_name = "URL", required = true, value_parser = probe::parse_url)]
    probe: Vec<Uri>,
    /// Manifests of the application, applied first; - reads standard input
    #[arg(short, long, value_name = "FILE")]
    filename: Vec<String>,
    /// Duration of the run
    #[arg(long = "for", value_name = "TIME", default_value = "3m", value_parser = parse_duration)]
    length: Duration,
    /// Inject only these faults, in turn [default: all faults of one host or pod that this cluster supports]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    fault: Vec<FaultKind>,
    /// A zone for zone-loss, such as a=m1,n1; may be repeated [default: the nodes, grouped by their zone label]
    #[arg(long, value_name = "NAME=HOSTS", value_parser = zones::Zone::parse)]
    zone: Vec<zones::Zone>,
    /// Targets of cluster-loss and cluster-cut: local clusters, or with --via kubeconfig contexts [default: the hub's
    /// other members on this machine]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    member: Vec<String>,
    /// Duration of each fault
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    lasting: Duration,
    /// Time between the end of one fault and the start of the next
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_duration)]
    every: Duration,
    /// Random seed for the order of faults [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Minimum percentage of requests that must get a response with a status below 400
    #[arg(long, value_name = "PERCENT", default_value_t = 99.0, value_parser = percent)]
    answered: f64,
    /// Timeout for each probe
    #[arg(long = "probe-timeout", alias = "patience", value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    probe_timeout: Duration,
    /// Kill nodes and pods even where a disruption budget forbids it
    #[arg(long)]
    ignore_budgets: bool,
    /// Inject faults into the machines of a remote cluster, using this prefix to run commands as root: 'ssh
    /// root@{address}' or 'ssh {name} sudo' [default: only faults possible through the API]
    #[arg(long, value_name = "COMMAND", value_parser = via::Template::parse)]
    via: Option<via::Template>,
    /// Path of the HTML report
    #[arg(long, value_name = "FILE", default_value = "raftsman-chaos.html")]
    report: PathBuf,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent)).ok_or("expected a number from 0 to 100")
}

/// Runs `raftsman chaos`.
///
/// # Errors
/// The run could not be started.
pub fn run(options: &ChaosOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(dispatch(options))
}

async fn dispatch(options: &ChaosOptions) -> anyhow::Result<ExitCode> {
    match &options.command {
        ChaosCommand::Run(args) => run::run(&options.cluster_flags, args).await,
        ChaosCommand::Strike(args) => strike::run(args).await.map(|()| ExitCode::SUCCESS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_threshold_out_of_range() {
        assert_eq!(percent("99.5"), Ok(99.5));
        for text in ["-1", "101", "NaN", "inf", ""] {
            assert!(percent(text).is_err(), "{text}");
        }
    }
}

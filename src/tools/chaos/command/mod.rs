//! `raftsman chaos`: injects faults into a running cluster and checks that an application stays available.

mod agent;
mod aim;
mod application;
mod budgets;
mod bystanders;
mod coverage;
mod dependencies;
mod evaluate;
mod evidence;
mod explain;
mod explore;
mod fault_disks;
mod finding;
mod hosts;
mod http_probe;
mod injector;
mod interrupt;
mod inventory;
mod kinds;
mod maintenance;
mod members;
mod options;
mod probe;
mod progress;
mod reference;
mod results;
mod run;
mod scenario;
mod search;
mod session;
mod shell;
mod step;
mod strike;
mod testbed;
mod trial;
mod via;
mod watch;
mod writes;
mod zones;

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use options::{ExploreOptions, RunOptions};
use raftsman_local::command::ClusterFlags;
use std::process::ExitCode;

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
    /// Inject faults while probing an application; fails if a check does, for use in CI
    Run(Box<RunOptions>),
    /// Search for the smallest combination of faults that breaks an application, and write it as a scenario
    Explore(Box<ExploreOptions>),
    /// Inject one self-reverting fault into this machine (used by `chaos run --via`)
    Strike(strike::StrikeOptions),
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
        ChaosCommand::Explore(args) => Box::pin(explore::run(&options.cluster_flags, args)).await,
        ChaosCommand::Strike(args) => strike::run(args).await.map(|()| ExitCode::SUCCESS),
    }
}

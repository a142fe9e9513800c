//! `raftsman version`.

use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_client::version::CLIENT_VERSION;
use std::process::ExitCode;

/// `raftsman version`.
#[derive(Debug, Args)]
pub struct VersionOptions {
    #[command(flatten)]
    target: Target,
    /// Show only the client version, without contacting the server
    #[arg(long)]
    client: bool,
}

/// Prints the client and server versions.
pub async fn run(options: &VersionOptions) -> anyhow::Result<ExitCode> {
    raftsman_client::outln!("raftsman: v{CLIENT_VERSION}");
    if options.client {
        return Ok(ExitCode::SUCCESS);
    }
    let version = Cluster::open(&options.target).await?.read("/version").await?;
    raftsman_client::outln!("server: {}", version["gitVersion"].as_str().unwrap_or("unknown"));
    Ok(ExitCode::SUCCESS)
}

//! `raftsman version`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/version/version.go`.

use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_util::version;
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
    raftsman_client::outln!("raftsman: v{}", version::current());
    if version::is_trial(version::current()) {
        // Scripts parse standard output.
        eprintln!("This is a trial build. {}", version::TRIAL_ADVICE);
    }
    if options.client {
        return Ok(ExitCode::SUCCESS);
    }

    let server = Cluster::open(&options.target).await?.read("/version").await?;
    raftsman_client::outln!("server: {}", server["gitVersion"].as_str().unwrap_or("unknown"));
    Ok(ExitCode::SUCCESS)
}

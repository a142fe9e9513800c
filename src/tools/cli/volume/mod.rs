//! `raftsman volume`: lists claims, moves them, exports and imports their files, and looks after replicated volumes.
//!
//! The files are read and written by short-lived pods that mount the claim and run [`helper`], driven over exec. So any
//! class works, nothing outside the volume is in reach, and the user's own RBAC rules, quotas and Pod Security apply.

mod api;
mod archive;
mod helper;
mod list;
mod moving;
mod pod;
mod remote;
mod replicated;

pub use replicated::redundancy::{Disruption, RedundancyError};

use crate::masters::ClusterChoice;
use clap::{Args, Subcommand};
use raftsman_client::duration_flags::parse_timeout;
use std::process::ExitCode;
use std::time::Duration;

/// Subcommands of `raftsman volume`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List claims with their class, node, size and state, and the health of replicated volumes
    List(list::ListOptions),
    /// Show a replicated volume's copies, health, use and events
    Describe(replicated::describe::DescribeOptions),
    /// Continue a replicated volume that has lost two copies from the third
    ///
    /// Shows what may be lost, and asks first. The other copies are given up for good, so prefer to bring one back.
    Recover(replicated::recover::RecoverOptions),
    /// Give a claim a replicated volume that the masters do not know, as after a restore
    Adopt(replicated::adopt::AdoptOptions),
    /// Move a claim to another node or storage class, keeping its name
    ///
    /// Copies the files while the claim's pods run, stops the pods, copies the rest, verifies the copy and switches to it.
    /// If the command is interrupted, run it again, or add --rollback.
    Move(moving::MoveOptions),
    /// Write a claim's files to standard output, as a tar archive
    Export(ClaimOptions),
    /// Fill an empty claim from a tar archive on standard input
    Import(archive::ImportOptions),
    /// Work on the mounted volume (used internally by the pods of the other commands)
    #[command(hide = true)]
    Helper {
        /// What to do
        #[arg(value_enum)]
        operation: helper::Operation,
    },
}

/// A claim, and how the pods that mount it for a command run.
#[derive(Debug, Args)]
pub struct ClaimOptions {
    /// The PersistentVolumeClaim, in the namespace of -n
    #[arg(value_parser = api::parse_name)]
    claim: String,
    /// Access the files as this user and these groups instead of root, for Pod Security `restricted` or NFS with
    /// root_squash
    #[arg(long, value_name = "UID:GID[,GID...]")]
    run_as: Option<pod::RunAs>,
    /// How long to wait for each step other than copying, such as a pod's start
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    cluster: ClusterChoice,
}

/// Runs `raftsman volume`.
///
/// # Errors
/// Names the claim, the problem and what to do.
pub async fn run(command: VolumeCommand) -> anyhow::Result<ExitCode> {
    match command {
        VolumeCommand::List(options) => list::run(&options).await?,
        VolumeCommand::Describe(options) => replicated::describe::run(&options).await?,
        VolumeCommand::Recover(options) => replicated::recover::run(&options).await?,
        VolumeCommand::Adopt(options) => replicated::adopt::run(&options).await?,
        VolumeCommand::Move(options) => moving::run(&options).await?,
        VolumeCommand::Export(options) => archive::export(&options).await?,
        VolumeCommand::Import(options) => archive::import(&options).await?,
        VolumeCommand::Helper { operation } => return Ok(helper::run(operation).await),
    }
    Ok(ExitCode::SUCCESS)
}

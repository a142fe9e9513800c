//! Subcommands for local clusters.

mod backend;
mod candidates;
mod chaos;
pub mod cluster_dir;
pub mod down;
pub mod heal;
mod host;
mod image;
pub mod join;
mod kernel;
mod kubeconfig;
mod preflight;
mod progress;
mod restart;
mod restore;
mod sample;
mod selection;
mod status;
mod up;
mod wait;

use clap::Subcommand;
use std::process::ExitCode;

pub use candidates::candidates;
pub use chaos::ChaosOptions;
pub use host::HostOptions;
pub use image::ImageOptions;
pub use selection::{ClusterFlags, ClusterLocation, NameFlags, Selection};
pub use up::UpOptions;

/// Manage a local cluster on this machine.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a local cluster, or restart the parts of it that are down
    Up(UpOptions),
    /// Stop a local cluster and remove all its state
    Down(down::DownOptions),
    /// Show masters, nodes and pods; for a remote cluster, its masters
    Status(status::StatusOptions),
    /// Print the admin kubeconfig
    Kubeconfig(kubeconfig::KubeconfigOptions),
    /// Stop, start, kill, disconnect, add or remove a host of a local cluster
    Host(HostOptions),
    /// Inject faults into a running cluster and check that an application survives
    Chaos(ChaosOptions),
    /// Manage container images on all nodes
    Image(ImageOptions),
    /// Run a host's process (used internally by `up`)
    #[command(name = crate::host::LAUNCH, hide = true)]
    HostLaunch(crate::host::Launch),
}

/// Runs a command. Needs a multi-threaded Tokio runtime with I/O and time enabled.
///
/// # Errors
/// The message names the problem, the host and the remedy.
pub async fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Up(options) => up::run(&options).await,
        Command::Down(options) => down::run(&options).await,
        Command::Status(options) => status::run(&options).await,
        Command::Kubeconfig(options) => kubeconfig::run(&options),
        Command::Host(options) => host::run(&options).await,
        Command::Chaos(options) => chaos::run(&options).await,
        Command::Image(options) => image::run(&options).await,
        Command::HostLaunch(launch) => match launch.run()? {},
    }
}

//! Commands that work on a local or a remote cluster: chooses between `raftsman_local` and `raftsman_cli`.

use clap::Args;
use raftsman_cli::frozen;
use raftsman_cli::images::{ImageCommand, run_on_nodes, run_on_store};
use raftsman_cli::status::StatusFlags;
use raftsman_client::kubeconfig::Target;
use raftsman_local::command::{
    self as local, ClusterFlags, ClusterLocation, NameFlags, Selection, cluster_dir, preflight,
};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Selects a local cluster by name, or else the kubeconfig's cluster, which may be remote.
#[derive(Debug, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    which: NameFlags,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    flags: StatusFlags,
}

impl StatusOptions {
    /// The local cluster to show with its processes; `None` means to show only what the masters report.
    fn local_cluster(&self) -> anyhow::Result<Option<ClusterLocation>> {
        // A context may select a single master, and kubeconfig overrides determine how to connect.
        if self.target.context.is_some() || self.target.overrides.server.is_some() {
            return Ok(None);
        }
        match self.which.resolve(self.target.kubeconfig.as_deref())? {
            Selection::Local(location) => Ok(Some(location)),
            Selection::Remote(_) => Ok(None),
            Selection::Unspecified => {
                let default = ClusterLocation::default_cluster();
                Ok(cluster_dir::read(&default.dir)?.map(|_| default))
            }
        }
    }
}

/// Prints the status. Succeeds if the cluster is known to have no problem.
pub async fn status(options: &StatusOptions) -> anyhow::Result<ExitCode> {
    // Warn first, from the host's own files: pods are frozen precisely when no master responds.
    frozen::warn(Path::new(frozen::DEFAULT_CONFIG));
    raftsman_cli::data_dir::warn(Path::new(frozen::DEFAULT_CONFIG));
    match options.local_cluster()? {
        Some(location) if options.which.is_given() || preflight::require_root().is_ok() => {
            local::status::run(&location, &options.flags).await
        }
        // Users who cannot inspect processes get the masters' report.
        _ => raftsman_cli::status::run(&options.target, &options.flags).await,
    }
}

/// `raftsman image`.
#[derive(Debug, Args)]
pub struct ImageOptions {
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    /// Work directly on the image store in this directory instead of on a cluster; not needed for a running cluster
    #[arg(long, global = true, value_name = "DIR")]
    store: Option<PathBuf>,
    #[command(subcommand)]
    command: ImageCommand,
}

/// Manages the store that `--store` names, or else the stores of the selected cluster.
pub async fn image(options: &ImageOptions) -> anyhow::Result<ExitCode> {
    if options.store.is_none()
        && let Some(target) = options.cluster_flags.remote_target()?
    {
        return run_on_nodes(&target, &options.command).await;
    }
    preflight::require_root()?;
    let dir = match &options.store {
        Some(dir) => dir.clone(),
        None => local::image::store_dir(&options.cluster_flags.location()?, &options.command)?,
    };
    run_on_store(&dir, &options.command).await
}

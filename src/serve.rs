//! `raftsman serve`: runs a host's roles in this process.

use crate::{install_tls, logging};
use anyhow::Context;
use raftsman_cli::join::JoinOptions;
use raftsman_config::{HostConfig, Role};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;

/// Runs the host's roles until SIGTERM or SIGINT.
pub fn run(config: Option<PathBuf>, level_at_most: Option<u32>, join: &JoinOptions) -> anyhow::Result<()> {
    let config = load_host_config(&resolve_config_path(config, join)?)?;
    let config = HostConfig { level_at_most: level_at_most.or(config.level_at_most), ..config };
    logging::init();
    raftsman_cli::pki::check_host(&config);
    raftsman_sys::ensure_private_dir(&config.data_dir)
        .map_err(|error| anyhow::anyhow!("dataDir {}: {error}", config.data_dir.display()))?;
    install_tls()?;
    raftsman_runtime::delay_memory_purge();
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(run_roles(config))
}

pub fn load_host_config(path: &Path) -> anyhow::Result<HostConfig> {
    let config: HostConfig =
        raftsman_config::read_config_file(path).with_context(|| format!("host configuration {}", path.display()))?;
    let problems = config.validate();
    anyhow::ensure!(problems.is_empty(), "{}: {}", path.display(), problems.join("; "));
    Ok(config)
}

/// Returns the path of the host configuration. With `--join`, joins the cluster first.
fn resolve_config_path(config: Option<PathBuf>, join: &JoinOptions) -> anyhow::Result<PathBuf> {
    match (&join.join, config) {
        (Some(server), config) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(raftsman_cli::join::prepare(join, server, config.as_deref()))
        }
        (None, Some(config)) => Ok(config),
        (None, None) => anyhow::bail!("specify --config FILE, or --join HOST:PORT --token TOKEN to join a cluster"),
    }
}

async fn run_roles(config: HostConfig) -> anyhow::Result<()> {
    let shutdown = CancellationToken::new();
    tokio::spawn(cancel_on_signal(shutdown.clone())?);
    let master = async {
        if config.has_role(Role::Master) {
            raftsman_master::run(config.clone(), shutdown.clone()).await?;
        }
        anyhow::Ok(())
    };
    let node = async {
        if config.has_role(Role::Node) {
            raftsman_node::Agent::run(config.clone(), shutdown.clone()).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(master, node).map(drop)
}

fn cancel_on_signal(shutdown: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        tracing::info!("stopping");
        shutdown.cancel();
    })
}

/// Runs the node's DNS resolver: a re-exec of this binary in its own cgroup, so that it outlives the agent.
pub fn run_resolver(args: &[String]) -> ExitCode {
    let [group, directory] = args else { return ExitCode::FAILURE };
    let init = || {
        logging::init();
        if let Err(error) = raftsman_runtime::enter_cgroup(group) {
            tracing::warn!(%error, "failed to move the resolver out of the agent's cgroup");
        }
    };
    match raftsman_network::resolver::main(Path::new(directory), init) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

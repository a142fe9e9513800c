//! `raftsman container-init`: the entrypoint of the container image.
//!
//! It runs `raftsman up` as a child, forwards the container's ports into the cluster, reaps orphans, and stops the
//! cluster on SIGTERM. Hosts have their addresses on a bridge inside the container, so the container's own address may
//! change. To them, a restart of the container is a power loss, which `up` repairs.

mod arguments;
mod cgroups;
mod dns;
mod ports;
mod proxy;
mod shutdown;

use crate::command::up::UpOptions;
use crate::command::{ClusterLocation, cluster_dir, heal, preflight};
use anyhow::{Context, ensure};
use futures::future::LocalBoxFuture;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use tokio::signal::unix::{SignalKind, signal};

/// Exists only in the image.
const IMAGE_MARKER: &str = "/usr/share/raftsman/container";
/// Exists once this container has run `up`. It survives a restart, but is not in the volume.
const STARTED_MARKER: &str = "/var/lib/raftsman.started";
/// `wait-ready` waits for one of these two. Engines create `/dev` at each start, unlike `/run`.
const READY_MARKER: &str = "/dev/.raftsman-ready";
const FAILED_MARKER: &str = "/dev/.raftsman-failed";

/// Runs until the container is stopped or `up` fails to create the cluster. `up_arguments` are the unparsed `options`.
pub fn run(options: &UpOptions, up_arguments: Vec<OsString>) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    Box::pin(async move {
        let location = options.cluster_flags.location_or_default()?;
        check_container()?;
        cgroups::confine_to_container()?;
        dns::relay_loopback_resolver().await?;

        let outcome = tokio::select! {
            outcome = supervise(&location, up_arguments) => outcome,
            never = ports::forward(&location.dir) => match never {},
        };

        shutdown::stop_clusters(&location.dir).await?;
        outcome
    })
}

fn check_container() -> anyhow::Result<()> {
    ensure!(
        Path::new(IMAGE_MARKER).exists(),
        "container-init runs only in raftsman's container image; use `raftsman up` elsewhere"
    );
    preflight::require_capabilities()?;

    ensure!(
        !raftsman_network::in_user_namespace(),
        "rootless containers and user namespaces are not supported; use `sudo podman`, `podman machine set --rootful` or --userns=host"
    );
    Ok(())
}

/// Runs `up`, and reaps children until a signal requests the stop.
async fn supervise(location: &ClusterLocation, up_arguments: Vec<OsString>) -> anyhow::Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut child_exited = signal(SignalKind::child())?;

    let cluster_existed = cluster_dir::read(&location.dir)?.is_some();
    let is_restart = cluster_existed && Path::new(STARTED_MARKER).exists();
    let up_arguments = if is_restart { arguments::for_restart(up_arguments) } else { up_arguments };
    create_marker(STARTED_MARKER)?;
    let mut up_pid = Some(spawn_up(up_arguments)?);

    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = child_exited.recv() => {}
        }

        while let Some(status) = reap_child() {
            if status.pid() != up_pid {
                continue;
            }

            up_pid = None;
            if let WaitStatus::Signaled(_, signal, _) = status {
                eprintln!("error: `raftsman up` was killed by {signal}");
            }

            match status {
                WaitStatus::Exited(_, 0) => announce_ready(location)?,
                _ if cluster_existed => {
                    eprintln!(
                        "The container keeps running. Repair the cluster with `docker exec`, then restart the container."
                    );
                    create_marker(FAILED_MARKER)?;
                }
                _ => return Ok(ExitCode::FAILURE),
            }
        }
    }

    if let Some(pid) = up_pid {
        kill(pid, Signal::SIGTERM).context("stop `raftsman up`")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// `up` is a process of its own because [`reap_child`] would take the exit statuses of the programs that it runs.
fn spawn_up(up_arguments: Vec<OsString>) -> anyhow::Result<Pid> {
    let child = Command::new(heal::binary_path()?).arg("up").args(up_arguments).spawn().context("run `raftsman up`")?;
    Ok(Pid::from_raw(child.id() as i32))
}

fn reap_child() -> Option<WaitStatus> {
    waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)).ok().filter(|status| *status != WaitStatus::StillAlive)
}

fn create_marker(path: &str) -> anyhow::Result<()> {
    fs::write(path, "").with_context(|| format!("create {path}"))
}

fn announce_ready(location: &ClusterLocation) -> anyhow::Result<()> {
    create_marker(READY_MARKER)?;

    raftsman_client::outln!();
    raftsman_client::outln!("The cluster is ready. The addresses and commands above work inside the container.");
    raftsman_client::outln!("From outside, use its published ports: 6443 for the API, and the Services' NodePorts.");
    raftsman_client::outln!(
        "  docker exec CONTAINER raftsman kubeconfig{} --server https://127.0.0.1:6443 > kubeconfig",
        location.flags()
    );
    Ok(())
}

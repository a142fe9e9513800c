//! `raftsman exec`: runs a command in a container, with or without a TTY.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/exec/exec.go`.

pub(crate) mod session;
mod terminal;
#[cfg(test)]
mod tests;

use crate::manifest::ManifestSources;
use crate::pods::{choose_container, resolve_pods, workload_pods};
use crate::resources::{Catalog, select_from_manifests};
use anyhow::bail;
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::Resource as _;
use kube::api::{AttachParams, Request};
use raftsman_client::connect::Cluster;
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use raftsman_util::error::error_chain;
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use terminal::RawMode;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `raftsman exec`.
#[derive(Debug, Args)]
pub struct ExecOptions {
    #[command(flatten)]
    target: Target,
    /// POD or TYPE/NAME
    #[arg(value_name = "POD", required_unless_present = "files")]
    pod: Option<String>,
    /// Manifest that names the pod, or a workload that owns it
    #[arg(short = 'f', long = "filename", id = "files", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Container name
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short = 't', long)]
    tty: bool,
    /// Print only the command's output
    #[arg(short, long)]
    quiet: bool,
    /// How long to wait for a pod to be running
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_timeout)]
    pod_running_timeout: Duration,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs the command and returns its exit code.
pub async fn run(options: &ExecOptions) -> anyhow::Result<ExitCode> {
    let cluster = Cluster::open(&options.target).await?;
    let pod = resolve_pod(&cluster, options).await?;
    let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
    let name = text("name");

    // As in kubectl, request a TTY only if standard input is a terminal.
    let tty = options.tty && options.stdin && terminal::is_terminal();
    if options.tty && !tty {
        eprintln!("Unable to use a TTY - input is not a terminal");
    }

    let parameters = AttachParams {
        container: options.container.clone().or_else(|| choose_container(&pod, options.quiet)),
        stdin: options.stdin,
        stdout: true,
        // A TTY merges stderr into stdout.
        stderr: !tty,
        tty,
        ..AttachParams::default()
    };
    let request =
        Request::new(Pod::url_path(&(), Some(text("namespace")))).exec(name, &options.command, &parameters)?;
    let connection = cluster.connect(request).await.map_err(|error| exec_error(&error, name))?;

    let raw = if tty { Some(RawMode::enter()?) } else { None };
    let status = session::run(connection, &parameters).await;
    drop(raw);

    exit_code(status?, options)
}

/// Finds the target pod. For a workload, waits while its pod is pending.
async fn resolve_pod(cluster: &Cluster, options: &ExecOptions) -> anyhow::Result<Value> {
    let start = Instant::now();
    loop {
        let (mut pods, is_workload) = match &options.pod {
            Some(reference) => (resolve_pods(cluster, reference).await?, reference.contains('/')),
            None => (pods_from_manifest(cluster, options).await?, true),
        };
        let pod = if pods.is_empty() { bail!("no pods found") } else { pods.swap_remove(0) };

        let phase = pod["status"]["phase"].as_str().unwrap_or_default();
        if raftsman_api::pod::is_terminal_phase(phase) {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            bail!("cannot exec into a container in a completed pod; {name} is {phase}");
        }

        if !is_workload || phase != "Pending" || start.elapsed() >= options.pod_running_timeout {
            return Ok(pod);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn pods_from_manifest(cluster: &Cluster, options: &ExecOptions) -> anyhow::Result<Vec<Value>> {
    let sources = ManifestSources { files: options.files.clone(), ..ManifestSources::default() };
    let catalog = Catalog::fetch(cluster).await?;
    let mut errors = ErrorReporter::default();
    let all = select_from_manifests(&sources, None, &catalog, cluster, &options.target, &mut errors)?;
    match &all[..] {
        [selection] if selection.names.len() == 1 => workload_pods(cluster, selection).await,
        _ => bail!("-f must name exactly one pod or workload"),
    }
}

/// Reports the server's message without the kube client's wrapping.
pub(crate) fn exec_error(error: &kube::Error, pod: &str) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => {
            anyhow::anyhow!("Error from server ({}): {}", status.reason, status.message)
        }
        other => anyhow::anyhow!("exec in pod {pod}: {}", error_chain(other)),
    }
}

fn exit_code(status: Status, options: &ExecOptions) -> anyhow::Result<ExitCode> {
    if status.status.as_deref() == Some("Success") {
        return Ok(ExitCode::SUCCESS);
    }

    let causes = status.details.and_then(|details| details.causes).unwrap_or_default();
    let code = causes.iter().find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    match code.and_then(|cause| cause.message.as_deref()?.parse::<u8>().ok()) {
        Some(code) => {
            if !options.quiet {
                eprintln!("command terminated with exit code {code}");
            }
            Ok(ExitCode::from(code))
        }
        None => bail!("{}", status.message.unwrap_or_else(|| "the command failed".to_owned())),
    }
}

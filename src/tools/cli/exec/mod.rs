//! `raftsman exec`: runs a command in a container, with or without a TTY.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/exec/exec.go`.

mod terminal;
#[cfg(test)]
mod tests;

use crate::manifest::ManifestSources;
use crate::pods::{choose_container, resolve_pods, workload_pods};
use crate::resources::{Catalog, select_from_manifests};
use anyhow::{Context, bail};
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{AttachParams, AttachedProcess};
use raftsman_client::connect::Cluster;
use raftsman_client::duration_flags::parse_timeout;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::ErrorReporter;
use raftsman_util::error::error_chain;
use raftsman_util::task;
use serde_json::Value;
use std::io::Read;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use terminal::{RawMode, size};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};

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
    let pods: Api<Pod> = Api::namespaced(cluster.client().clone(), text("namespace"));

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
    let process = pods.exec(name, &options.command, &parameters).await.map_err(|error| exec_error(&error, name))?;

    let raw = if tty { Some(RawMode::enter()?) } else { None };
    let result = stream_session(process, tty, options.quiet).await;
    drop(raw);
    result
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
fn exec_error(error: &kube::Error, pod: &str) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => {
            anyhow::anyhow!("Error from server ({}): {}", status.reason, status.message)
        }
        other => anyhow::anyhow!("exec in pod {pod}: {}", error_chain(other)),
    }
}

async fn stream_session(mut process: AttachedProcess, tty: bool, quiet: bool) -> anyhow::Result<ExitCode> {
    let status = process.take_status();

    if let Some(mut input) = process.stdin() {
        let mut chunks = read_stdin();
        task::spawn(async move {
            while let Some(chunk) = chunks.recv().await {
                if input.write_all(&chunk).await.is_err() || input.flush().await.is_err() {
                    break;
                }
            }
            // Propagate EOF to the command.
            let _ = input.shutdown().await;
        });
    }

    if tty && let Some(mut sizes) = process.terminal_size() {
        let mut changes = signal(SignalKind::window_change()).context("failed to watch the terminal size")?;
        task::spawn(async move {
            use futures::SinkExt;
            loop {
                if let Some(size) = size()
                    && sizes.send(size).await.is_err()
                {
                    break;
                }
                if changes.recv().await.is_none() {
                    break;
                }
            }
        });
    }

    let stdout = process.stdout();
    let stderr = process.stderr();
    let out = async {
        if let Some(mut stream) = stdout {
            let mut local = tokio::io::stdout();
            copy(&mut stream, &mut local).await;
        }
    };
    let err = async {
        if let Some(mut stream) = stderr {
            let mut local = tokio::io::stderr();
            copy(&mut stream, &mut local).await;
        }
    };
    tokio::join!(out, err);

    let final_status = match status {
        Some(status) => status.await,
        None => None,
    };
    process.abort();

    let Some(status) = final_status else {
        bail!("the connection ended before the command did; its outcome is not known")
    };
    if status.status.as_deref() == Some("Success") {
        return Ok(ExitCode::SUCCESS);
    }

    let causes = status.details.and_then(|details| details.causes).unwrap_or_default();
    let code = causes.iter().find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    match code.and_then(|cause| cause.message.as_deref()?.parse::<u8>().ok()) {
        Some(code) => {
            if !quiet {
                eprintln!("command terminated with exit code {code}");
            }
            Ok(ExitCode::from(code))
        }
        None => bail!("{}", status.message.unwrap_or_else(|| "the command failed".to_owned())),
    }
}

/// Reads standard input on a dedicated thread: a blocking read cannot be interrupted and must not delay exit.
fn read_stdin() -> tokio::sync::mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = tokio::sync::mpsc::channel(4);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(count) = std::io::stdin().read(&mut buffer) {
            if count == 0 || sender.blocking_send(buffer[..count].to_vec()).is_err() {
                break;
            }
        }
    });
    receiver
}

/// Copies until EOF, flushing each chunk.
async fn copy(from: &mut (impl AsyncReadExt + Unpin), to: &mut (impl AsyncWriteExt + Unpin)) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(count) = from.read(&mut buffer).await {
        if count == 0 {
            break;
        }

        let written = match to.write_all(&buffer[..count]).await {
            Ok(()) => to.flush().await,
            Err(error) => Err(error),
        };
        // The reader is gone. Exit here, or the remote command would block on its output forever.
        if let Err(error) = written {
            raftsman_client::output::exit_on_write_error(&error);
        }
    }
}

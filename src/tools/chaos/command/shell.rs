//! Runs the user's shell commands, on this machine or in a pod.

use super::inventory::{Inventory, OwnedPod, text};
use super::reference::Reference;
use anyhow::{Context, anyhow, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::AttachParams;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use rand::seq::IndexedRandom;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

const MAX_OUTPUT_BYTES: u64 = 64 << 20;

#[derive(Clone)]
pub enum Shell {
    Local,
    Pod(Arc<ClientPods>),
}

/// The pods from which commands and probes may run.
pub struct ClientPods {
    pub inventory: Arc<Inventory>,
    reference: Reference,
    /// The pod that completed the last command. Empty during a command, so that a lost pod is not used again.
    last_pod: Mutex<Option<OwnedPod>>,
}

/// The result of a command that ran to its end.
pub struct Output {
    pub stdout: String,
    /// The exit status and the last line of output, if the command failed.
    pub failure: Option<String>,
}

impl Output {
    fn new(stdout: String, stderr: &str, failed_status: Option<String>) -> Self {
        let last_line = stderr.trim().lines().next_back().or(stdout.trim().lines().next_back());
        let detail = last_line.map(|line| format!(": {line:.300}")).unwrap_or_default();
        Self { stdout, failure: failed_status.map(|status| format!("{status}{detail}")) }
    }
}

impl Shell {
    pub fn new(inventory: &Arc<Inventory>, from: Option<&Reference>) -> Self {
        from.map_or(Self::Local, |from| Self::Pod(Arc::new(ClientPods::new(inventory, from))))
    }

    /// Returns the standard output of a command that must succeed.
    pub async fn run(&self, command: &str, timeout: Duration) -> anyhow::Result<String> {
        let output = self.output(command, timeout).await?;
        match output.failure {
            Some(failure) => bail!("{failure}"),
            None => Ok(output.stdout),
        }
    }

    pub async fn output(&self, command: &str, timeout: Duration) -> anyhow::Result<Output> {
        let output = match self {
            Self::Local => tokio::time::timeout(timeout, run_locally(command)).await,
            Self::Pod(shell) => tokio::time::timeout(timeout, shell.run(command)).await,
        };
        output.map_err(|_| anyhow!("no response within {} s", timeout.as_secs_f64()))?
    }
}

/// Kills a cancelled command together with its children.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

async fn run_locally(command: &str) -> anyhow::Result<Output> {
    let mut child = tokio::process::Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .context("failed to start sh")?;
    let mut group = ProcessGroup(child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw));

    let (stdout, stderr) = tokio::try_join!(read_all(child.stdout.take()), read_all(child.stderr.take()))?;
    let status = child.wait().await?;
    // The ID of a reaped process may be reused.
    group.0.take();

    Ok(Output::new(stdout, &stderr, (!status.success()).then(|| status.to_string())))
}

async fn read_all(stream: Option<impl AsyncRead + Unpin>) -> anyhow::Result<String> {
    let mut limited = stream.context("the command has no output stream")?.take(MAX_OUTPUT_BYTES);
    let mut bytes = Vec::new();
    limited.read_to_end(&mut bytes).await?;
    if limited.limit() == 0 {
        bail!("the command's output exceeds {} MiB", MAX_OUTPUT_BYTES >> 20);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl ClientPods {
    pub fn new(inventory: &Arc<Inventory>, reference: &Reference) -> Self {
        Self { inventory: Arc::clone(inventory), reference: reference.clone(), last_pod: Mutex::default() }
    }

    /// Keeps a pod that worked for the next request.
    pub fn reuse(&self, pod: OwnedPod) {
        *self.last_pod.lock().unwrap_or_else(PoisonError::into_inner) = Some(pod);
    }

    pub async fn select_pod(&self) -> anyhow::Result<OwnedPod> {
        let last_pod = self.last_pod.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(pod) = last_pod {
            return Ok(pod);
        }

        let mut pods = self.inventory.pods_of(&self.reference).await?;
        pods.retain(OwnedPod::is_ready);
        pods.choose(&mut rand::rng()).cloned().with_context(|| format!("{} has no ready pod", self.reference))
    }

    async fn run(&self, command: &str) -> anyhow::Result<Output> {
        let pod = self.select_pod().await?;
        let pods: Api<Pod> = Api::namespaced(self.inventory.api.client().clone(), pod.namespace());
        let parameters = AttachParams::default().container(text(&pod.object["spec"]["containers"][0]["name"]));
        let arguments = ["sh", "-c", command].map(str::to_owned);
        let mut process = pods.exec(pod.name(), arguments, &parameters).await?;

        let status = process.take_status().context("the command has no exit status")?;
        let (stdout, stderr) = tokio::try_join!(read_all(process.stdout()), read_all(process.stderr()))?;
        let status = status.await.with_context(|| format!("lost the connection to pod {}", pod.name()))?;

        if status.status.as_deref() != Some("Success") {
            return Ok(Output::new(stdout, &stderr, Some(status.message.unwrap_or_default())));
        }
        self.reuse(pod);
        Ok(Output::new(stdout, &stderr, None))
    }
}

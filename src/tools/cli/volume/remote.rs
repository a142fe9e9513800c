//! Runs operations in helper pods, and connects their streams.

use super::helper::{self, EXIT_FAILED, EXIT_FINDING, HEARTBEAT_INTERVAL, Operation};
use super::pod::CONTAINER;
use crate::exec::{exec_error, session};
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::api::{AttachParams, Request};
use raftsman_client::connect::Cluster;
use raftsman_client::output::escape;
use std::cell::Cell;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, DuplexStream};

const MAX_SILENCE: Duration = HEARTBEAT_INTERVAL.saturating_mul(12);
const PIPE_CAPACITY: usize = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub(super) type Input<'a> = LocalBoxStream<'a, io::Result<Vec<u8>>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    /// The operation reported this error, and would report it again.
    #[error("{0}")]
    Failed(String),
    /// The operation ran to its end; see [`Operation`].
    #[error("{0}")]
    Finding(String),
    /// The connection or the pod was lost.
    #[error("{0}")]
    Interrupted(String),
}

fn exit_code(status: &Status) -> Option<u8> {
    let causes = status.details.as_ref()?.causes.as_ref()?;
    causes.iter().find(|cause| cause.reason.as_deref() == Some("ExitCode"))?.message.as_ref()?.parse().ok()
}

/// Runs an operation, and prints its warnings.
pub(super) async fn run(
    cluster: &Cluster,
    pod: &str,
    operation: Operation,
    input: Option<Input<'_>>,
    output: impl AsyncWrite + Unpin,
) -> Result<(), RemoteError> {
    let interrupted = |error: anyhow::Error| RemoteError::Interrupted(format!("pod {pod}: {error:#}"));

    let parameters = AttachParams::default().container(CONTAINER).stdin(input.is_some()).stdout(true).stderr(true);
    let request = Request::new(super::api::collection(cluster, super::api::Kind::Pod))
        .exec(pod, helper::command_line(operation), &parameters)
        .map_err(|error| interrupted(error.into()))?;
    let connection = cluster.client().connect(request).await;
    let connection = connection.map_err(|error| RemoteError::Interrupted(exec_error(&error, pod).to_string()))?;

    let inputs = stream::iter(input.map(|input| session::input_messages(&connection, input))).flatten();
    let mut messages = Vec::new();
    let status = session::exchange(connection, inputs.chain(stream::pending()), output, &mut messages, MAX_SILENCE);
    let status = status.await.map_err(interrupted)?;
    let message = escape(String::from_utf8_lossy(&messages).trim()).into_owned();

    if status.status.as_deref() == Some("Success") {
        message.lines().filter(|line| !line.is_empty()).for_each(|warning| eprintln!("{warning}"));
        return Ok(());
    }

    Err(match exit_code(&status) {
        Some(EXIT_FINDING) => RemoteError::Finding(message),
        Some(EXIT_FAILED) if !message.is_empty() => RemoteError::Failed(message),
        _ => interrupted(anyhow::anyhow!("{} {message}", status.message.unwrap_or_default())),
    })
}

/// Runs an operation whose output is the input of another. That input ends only if the operation succeeds, so its error is
/// never hidden by the other's complaint about a cut stream.
async fn run_into(
    cluster: &Cluster,
    pod: &str,
    operation: Operation,
    input: Option<Input<'_>>,
    pipe: &mut DuplexStream,
) -> Result<(), RemoteError> {
    run(cluster, pod, operation, input, &mut *pipe).await?;
    pipe.shutdown().await.map_err(|error| RemoteError::Interrupted(error.to_string()))
}

/// Runs an operation whose output goes to this process's.
///
/// Each write to that is a round trip to another thread, and the messages are small. A buffer lets them gather meanwhile.
pub(super) async fn run_to_stdout(cluster: &Cluster, pod: &str, operation: Operation) -> Result<(), RemoteError> {
    let (writer, reader) = tokio::io::duplex(PIPE_CAPACITY);
    let print = async {
        let mut reader = BufReader::with_capacity(PIPE_CAPACITY, reader);
        if let Err(error) = tokio::io::copy_buf(&mut reader, &mut tokio::io::stdout()).await {
            raftsman_client::output::exit_on_write_error(&error);
        }
    };

    futures::future::join(run(cluster, pod, operation, None, writer), print).await.0
}

/// Returns whether a volume holds files.
pub(super) async fn inspect(cluster: &Cluster, pod: &str) -> Result<bool, RemoteError> {
    match run(cluster, pod, Operation::Inspect, None, tokio::io::sink()).await {
        Err(RemoteError::Finding(_)) => Ok(true),
        result => result.map(|()| false),
    }
}

fn chunks(pipe: &mut DuplexStream) -> Input<'_> {
    let chunks = stream::try_unfold(pipe, |pipe| async move {
        let mut chunk = Vec::with_capacity(session::CHUNK_SIZE);
        let count = pipe.read_buf(&mut chunk).await?;
        io::Result::Ok((count > 0).then_some((chunk, pipe)))
    });
    chunks.boxed_local()
}

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Counts the bytes of a stream, and reports them while it is being sent.
#[derive(Default)]
pub(super) struct Progress(Cell<u64>);

impl Progress {
    pub fn bytes(&self) -> u64 {
        self.0.get()
    }

    pub fn count<'a>(&'a self, input: Input<'a>) -> Input<'a> {
        input.inspect_ok(|chunk| self.0.set(self.bytes() + chunk.len() as u64)).boxed_local()
    }

    pub async fn report_during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                Ok(result) => return result,
                Err(_) => eprintln!("  {} sent so far", mebibytes(self.bytes())),
            }
        }
    }
}

/// Makes the volume of pod `target` equal that of pod `source`. Returns the number of bytes sent.
pub(super) async fn copy(cluster: &Cluster, source: &str, target: &str) -> Result<u64, RemoteError> {
    let (mut manifest_writer, mut manifest_reader) = tokio::io::duplex(PIPE_CAPACITY);
    let (mut change_writer, mut change_reader) = tokio::io::duplex(PIPE_CAPACITY);
    let progress = Progress::default();

    let changes = progress.count(chunks(&mut change_reader));
    let pass = futures::future::try_join3(
        run_into(cluster, target, Operation::Describe, None, &mut manifest_writer),
        run_into(cluster, source, Operation::Diff, Some(chunks(&mut manifest_reader)), &mut change_writer),
        run(cluster, target, Operation::Apply, Some(changes), tokio::io::sink()),
    );
    progress.report_during(pass).await?;

    Ok(progress.bytes())
}

/// Reads both volumes in full. A difference is a [`RemoteError::Finding`].
pub(super) async fn verify(cluster: &Cluster, source: &str, target: &str) -> Result<(), RemoteError> {
    let (mut writer, mut reader) = tokio::io::duplex(PIPE_CAPACITY);

    let describe = run_into(cluster, target, Operation::Describe, None, &mut writer);
    let compare = run(cluster, source, Operation::Compare, Some(chunks(&mut reader)), tokio::io::sink());
    futures::future::try_join(describe, compare).await.map(drop)
}

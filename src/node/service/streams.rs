//! Standard streams between a gRPC stream and the runtime.

use super::agent::{failed, status};
use crate::contain::caught;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use raftsman_runtime::border::{AttachIo, RuntimeError, TerminalSize};
use std::pin::Pin;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

pub(super) type Outputs = Pin<Box<dyn Stream<Item = Result<StreamOutput, Status>> + Send>>;

const QUEUE: usize = 32;

/// Our ends of the streams.
pub(super) struct Wires {
    stdin: Option<mpsc::Sender<Bytes>>,
    stdout: Option<mpsc::Receiver<Bytes>>,
    stderr: Option<mpsc::Receiver<Bytes>>,
    resize: Option<mpsc::Sender<TerminalSize>>,
}

/// The first message.
pub(super) async fn start(mut inputs: Streaming<StreamInput>) -> Result<(StreamStart, Streaming<StreamInput>), Status> {
    match inputs.message().await?.and_then(|message| message.input) {
        Some(Input::Start(start)) => Ok((start, inputs)),
        _ => Err(Status::invalid_argument("the first message must say what to start")),
    }
}

/// Both ends of the streams that are asked for.
pub(super) fn wires(start: &StreamStart) -> (AttachIo, Wires) {
    fn pair<T>(wanted: bool) -> (Option<mpsc::Sender<T>>, Option<mpsc::Receiver<T>>) {
        match wanted {
            true => {
                let (sender, receiver) = mpsc::channel(QUEUE);
                (Some(sender), Some(receiver))
            }
            false => (None, None),
        }
    }
    let (stdin, stdin_end) = pair(start.stdin);
    let (stdout_end, stdout) = pair(start.stdout);
    let (stderr_end, stderr) = pair(start.stderr && !start.tty);
    let (resize, resize_end) = pair(start.tty);
    let io = AttachIo { stdin: stdin_end, stdout: stdout_end, stderr: stderr_end, resize: resize_end };
    (io, Wires { stdin, stdout, stderr, resize })
}

async fn feed(
    mut inputs: impl Stream<Item = Result<StreamInput, Status>> + Unpin,
    mut stdin: Option<mpsc::Sender<Bytes>>,
    resize: Option<mpsc::Sender<TerminalSize>>,
    detached: CancellationToken,
) {
    while let Some(Ok(message)) = inputs.next().await {
        match message.input {
            Some(Input::Stdin(data)) => {
                if let Some(sender) = &stdin
                    && sender.send(data).await.is_err()
                {
                    stdin = None;
                }
            }
            Some(Input::StdinClosed(true)) => stdin = None,
            Some(Input::Resize(size)) => {
                let part = |part: u32| u16::try_from(part).unwrap_or(u16::MAX);
                if let Some(resize) = &resize {
                    // A size that comes too fast is replaced by the next one.
                    let _ = resize.try_send(TerminalSize { width: part(size.width), height: part(size.height) });
                }
            }
            Some(Input::Detach(true)) => return detached.cancel(),
            Some(Input::StdinClosed(false) | Input::Detach(false) | Input::Start(_)) | None => {}
        }
    }
}

async fn pump(
    source: Option<mpsc::Receiver<Bytes>>,
    wrap: fn(Bytes) -> Output,
    sink: &mpsc::Sender<Result<StreamOutput, Status>>,
) {
    let Some(mut source) = source else { return };
    while let Some(data) = source.recv().await {
        if sink.send(Ok(StreamOutput { output: Some(wrap(data)) })).await.is_err() {
            return;
        }
    }
}

/// Runs `work` between the two; its exit code, if it has one, is the last message. When the caller goes away, `work` still gets
/// all input that has arrived, then its end, and runs on.
pub(super) fn run(
    inputs: impl Stream<Item = Result<StreamInput, Status>> + Unpin + Send + 'static,
    wires: Wires,
    work: impl Future<Output = Result<Option<i32>, RuntimeError>> + Send + 'static,
) -> Outputs {
    let Wires { stdin, stdout, stderr, resize } = wires;
    let (sink, outputs) = mpsc::channel(QUEUE);
    let (finished, last) = oneshot::channel();
    let detached = CancellationToken::new();
    let feeder = AbortOnDropHandle::new(tokio::spawn(feed(inputs, stdin, resize, detached.clone())));
    tokio::spawn(async move {
        let last = match caught(work).await {
            Ok(Ok(Some(code))) => Some(Ok(StreamOutput { output: Some(Output::ExitCode(code)) })),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some(Err(status(&error))),
            Err(panic) => Some(Err(failed(panic.log("", "running a command or attaching to a container")))),
        };
        drop(feeder);
        let _ = finished.send(last);
    });
    tokio::spawn(async move {
        let respond = async {
            tokio::join!(pump(stdout, Output::Stdout, &sink), pump(stderr, Output::Stderr, &sink));
            if let Ok(Some(last)) = last.await {
                let _ = sink.send(last).await;
            }
        };
        tokio::select! {
            () = respond => {}
            () = sink.closed() => {}
            () = detached.cancelled() => {}
        }
    });
    Box::pin(ReceiverStream::new(outputs))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[tokio::test]
    async fn a_command_outlives_its_client_and_gets_all_input() {
        // A master says that the client has left, or the call is cancelled.
        for detaches in [true, false] {
            let (io, wires) = wires(&StreamStart { stdin: true, stdout: true, ..StreamStart::default() });
            let chunks = std::iter::repeat_n(Input::Stdin(Bytes::from_static(b"x")), QUEUE);
            let inputs = chunks.chain(detaches.then_some(Input::Detach(true)));
            let inputs = futures::stream::iter(inputs.map(|input| Ok(StreamInput { input: Some(input) })));
            let (report, received) = oneshot::channel();
            let work = async move {
                let AttachIo { stdin, stdout, .. } = io;
                stdout.unwrap().closed().await;
                report.send(ReceiverStream::new(stdin.unwrap()).count().await).unwrap();
                Ok(Some(0))
            };
            let mut outputs = run(inputs, wires, work);
            if detaches {
                assert!(outputs.next().await.is_none(), "the response ends while the command runs");
            }
            drop(outputs);
            assert_eq!(received.await.unwrap(), QUEUE);
        }
    }
}

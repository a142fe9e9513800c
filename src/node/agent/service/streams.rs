//! Bridges the stdio of exec and attach between a gRPC stream and the runtime.

use super::agent::{panic_status, to_status};
use crate::span::spawn_in_span;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use raftsman_runtime::interface::{AttachIo, RuntimeError, TerminalSize};
use raftsman_util::panic_guard::try_catch_async;
use std::pin::Pin;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

pub(super) type Outputs = Pin<Box<dyn Stream<Item = Result<StreamOutput, Status>> + Send>>;

const QUEUE_CAPACITY: usize = 32;

/// The agent's ends of the stdio channels.
pub(super) struct Pipes {
    stdin: Option<mpsc::Sender<Bytes>>,
    stdout: Option<mpsc::Receiver<Bytes>>,
    stderr: Option<mpsc::Receiver<Bytes>>,
    resize: Option<mpsc::Sender<TerminalSize>>,
}

/// Reads the first message, which must be a `Start`.
pub(super) async fn read_start(
    mut inputs: Streaming<StreamInput>,
) -> Result<(StreamStart, Streaming<StreamInput>), Status> {
    match inputs.message().await?.and_then(|message| message.input) {
        Some(Input::Start(start)) => Ok((start, inputs)),
        _ => Err(Status::invalid_argument("the first message must be a start message")),
    }
}

/// Creates both ends of the requested streams.
pub(super) fn create_pipes(start: &StreamStart) -> (AttachIo, Pipes) {
    fn pair<T>(enabled: bool) -> (Option<mpsc::Sender<T>>, Option<mpsc::Receiver<T>>) {
        match enabled {
            true => {
                let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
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
    (io, Pipes { stdin, stdout, stderr, resize })
}

/// Forwards input until the call ends. `interrupt` ends the response early: with an error if the input breaks off, and
/// without one if the client detaches.
async fn forward_input(
    mut inputs: impl Stream<Item = Result<StreamInput, Status>> + Unpin,
    mut stdin: Option<mpsc::Sender<Bytes>>,
    resize: Option<mpsc::Sender<TerminalSize>>,
    interrupt: oneshot::Sender<Option<Status>>,
) {
    while let Some(message) = inputs.next().await {
        let message = match message {
            Ok(message) => message,
            // Reported before stdin closes, which the command would take for the end of its input.
            Err(error) => {
                let message = format!("the input is incomplete: {}", error.message());
                let _ = interrupt.send(Some(Status::new(error.code(), message)));
                return;
            }
        };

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
                let clamp = |clamp: u32| u16::try_from(clamp).unwrap_or(u16::MAX);
                if let Some(resize) = &resize {
                    // If the queue is full, drop the size: the next one supersedes it.
                    let _ = resize.try_send(TerminalSize { width: clamp(size.width), height: clamp(size.height) });
                }
            }
            Some(Input::Detach(true)) => {
                let _ = interrupt.send(None);
                return;
            }
            Some(Input::StdinClosed(false) | Input::Detach(false) | Input::Start(_)) | None => {}
        }
    }
}

async fn forward_output(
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

/// Runs `work`, relaying its stdio; its exit code, if any, is the last message. If the client disconnects, `work` still
/// receives all input that has arrived, then EOF, and keeps running.
pub(super) fn run(
    inputs: impl Stream<Item = Result<StreamInput, Status>> + Unpin + Send + 'static,
    pipes: Pipes,
    work: impl Future<Output = Result<Option<i32>, RuntimeError>> + Send + 'static,
) -> Outputs {
    let Pipes { stdin, stdout, stderr, resize } = pipes;
    let (sink, outputs) = mpsc::channel(QUEUE_CAPACITY);
    let (finished, last) = oneshot::channel();
    let (interrupt, interrupted) = oneshot::channel();
    let input_task = AbortOnDropHandle::new(spawn_in_span(forward_input(inputs, stdin, resize, interrupt)));

    spawn_in_span(async move {
        let last = match try_catch_async(work).await {
            Ok(Ok(Some(code))) => Some(Ok(StreamOutput { output: Some(Output::ExitCode(code)) })),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some(Err(to_status(&error))),
            Err(panic) => Some(Err(panic_status(panic, "running a command or attaching to a container"))),
        };
        drop(input_task);
        let _ = finished.send(last);
    });

    spawn_in_span(async move {
        let respond = async {
            tokio::join!(forward_output(stdout, Output::Stdout, &sink), forward_output(stderr, Output::Stderr, &sink));
            last.await.unwrap_or_else(|_| Some(Err(Status::unavailable("the node agent is shutting down"))))
        };

        let last = tokio::select! {
            biased;
            Ok(error) = interrupted => error.map(Err),
            last = respond => last,
            () = sink.closed() => None,
        };
        if let Some(last) = last {
            let _ = sink.send(last).await;
        }
    });

    Box::pin(ReceiverStream::new(outputs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn input_that_breaks_off_fails_the_call_although_the_command_succeeds() {
        let (io, pipes) = create_pipes(&StreamStart { stdin: true, ..StreamStart::default() });
        let inputs = futures::stream::iter([Err(Status::out_of_range("message too large"))]);
        let work = async move {
            assert!(io.stdin.unwrap().recv().await.is_none());
            Ok(Some(0))
        };

        let outputs: Vec<_> = run(inputs, pipes, work).collect().await;

        let [Err(error)] = outputs.as_slice() else { panic!("{outputs:?}") };
        assert_eq!(error.message(), "the input is incomplete: message too large");
    }

    #[tokio::test]
    async fn a_command_outlives_its_client_and_gets_all_input() {
        // Either a master reports that the client has detached, or the call is cancelled.
        for detaches in [true, false] {
            let (io, pipes) = create_pipes(&StreamStart { stdin: true, stdout: true, ..StreamStart::default() });
            let chunks = std::iter::repeat_n(Input::Stdin(Bytes::from_static(b"x")), QUEUE_CAPACITY);
            let inputs = chunks.chain(detaches.then_some(Input::Detach(true)));
            let inputs = futures::stream::iter(inputs.map(|input| Ok(StreamInput { input: Some(input) })));

            let (report, received) = oneshot::channel();
            let work = async move {
                let AttachIo { stdin, stdout, .. } = io;
                stdout.unwrap().closed().await;
                report.send(ReceiverStream::new(stdin.unwrap()).count().await).unwrap();
                Ok(Some(0))
            };

            let mut outputs = run(inputs, pipes, work);
            if detaches {
                assert!(outputs.next().await.is_none(), "the response ends while the command runs");
            }
            drop(outputs);
            assert_eq!(received.await.unwrap(), QUEUE_CAPACITY);
        }
    }
}

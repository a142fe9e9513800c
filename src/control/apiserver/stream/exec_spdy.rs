//! `pods/exec` and `pods/attach` over SPDY, with one stream each for stdin, stdout, stderr, errors and resizing.

use super::channels::{error_status, exit_status, parse_resize};
use super::detach::{detach, discard};
use super::spdy::{SpdyStream, StreamWriter};
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output as NodeOutput;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use raftsman_util::task;
use serde_json::Value;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Supported protocol versions.
pub(super) const PROTOCOLS: &[&str] =
    &["v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];
/// A client must open all its streams within this time.
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// An exec or attach session over SPDY.
pub(super) struct SpdySession {
    protocol: &'static str,
    attached: bool,
    /// How many streams the client opens.
    streams: usize,
}

impl SpdySession {
    pub fn new(protocol: &'static str, start: &StreamStart, attached: bool) -> Self {
        let resizes = start.tty && matches!(protocol, "v4.channel.k8s.io" | "v3.channel.k8s.io");
        let expected = [true, start.stdin, start.stdout, start.stderr, resizes];
        Self { protocol, attached, streams: expected.into_iter().filter(|enabled| *enabled).count() }
    }

    /// Relays bytes both ways until the command exits, either side disconnects, or the server shuts down.
    pub async fn serve(
        self,
        mut opened: mpsc::Receiver<SpdyStream>,
        to_node: mpsc::Sender<StreamInput>,
        mut outputs: tonic::Streaming<StreamOutput>,
        shutdown: CancellationToken,
    ) {
        let mut streams: HashMap<String, SpdyStream> = HashMap::new();
        let opening = async {
            while streams.len() < self.streams {
                let Some(stream) = opened.recv().await else { return false };
                streams.insert(stream.header("streamtype").to_owned(), stream);
            }
            true
        };
        if !tokio::time::timeout(STREAM_CREATION_TIMEOUT, opening).await.unwrap_or(false) {
            return;
        }

        let stdin_task = streams.remove("stdin").map(|stdin| task::spawn(forward_stdin(stdin, to_node.clone())));
        if let Some(sizes) = streams.remove("resize") {
            task::spawn(forward_resizes(sizes, to_node.clone()));
        }

        let writers = ["error", "stdout", "stderr"].map(|name| streams.get(name).map(|stream| stream.output.clone()));
        let finished = tokio::select! {
            finished = self.forward_output(&writers, &mut outputs) => finished,
            // The channel closes when the client disconnects.
            _ = opened.recv() => false,
            () = shutdown.cancelled() => true,
        };
        if finished {
            return;
        }

        let deliver = async {
            if let Some(stdin_task) = stdin_task {
                let _ = stdin_task.await;
            }
            detach(&to_node).await;
            std::future::pending::<()>().await;
        };

        tokio::select! {
            () = deliver => {}
            () = discard(&mut outputs) => {}
            () = shutdown.cancelled() => {}
        }
    }

    /// Returns `false` if the client disconnects before the command has ended.
    async fn forward_output(
        &self,
        writers: &[Option<StreamWriter>; 3],
        outputs: &mut tonic::Streaming<StreamOutput>,
    ) -> bool {
        let [error, stdout, stderr] = writers;

        let status = loop {
            let (to, data) = match outputs.message().await {
                Ok(Some(StreamOutput { output: Some(output) })) => match output {
                    NodeOutput::Stdout(data) => (stdout, data),
                    NodeOutput::Stderr(data) => (stderr, data),
                    NodeOutput::ExitCode(code) => break exit_status(code),
                },
                Ok(Some(_)) => continue,
                Ok(None) if self.attached => break exit_status(0),
                Ok(None) => break error_status("the node ended the stream without an exit code"),
                Err(status) => break error_status(status.message()),
            };

            if let Some(to) = to
                && !to.send(&data).await
            {
                return false;
            }
        };

        if let Some(error) = error {
            let message = status.get("message").and_then(Value::as_str);
            let output = match (self.protocol, message) {
                ("v4.channel.k8s.io", _) => status.to_string(),
                (_, message) => message.unwrap_or_default().to_owned(),
            };
            if !output.is_empty() {
                error.send(output.as_bytes()).await;
            }
        }

        for writer in [stdout, stderr, error].into_iter().flatten() {
            writer.close().await;
        }

        true
    }
}

async fn forward_stdin(mut stdin: SpdyStream, to_node: mpsc::Sender<StreamInput>) {
    while let Some(data) = stdin.input.recv().await {
        if to_node.send(StreamInput { input: Some(Input::Stdin(data)) }).await.is_err() {
            return;
        }
    }
    let _ = to_node.send(StreamInput { input: Some(Input::StdinClosed(true)) }).await;
}

async fn forward_resizes(mut sizes: SpdyStream, to_node: mpsc::Sender<StreamInput>) {
    while let Some(data) = sizes.input.recv().await {
        if let Some(size) = parse_resize(&data)
            && to_node.send(StreamInput { input: Some(Input::Resize(size)) }).await.is_err()
        {
            return;
        }
    }
}

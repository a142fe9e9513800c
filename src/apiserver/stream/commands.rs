//! `pods/exec` and `pods/attach` over SPDY: a stream for each of a command's ends.

use super::channels::{broken, exited, resized};
use super::detach::{detach, discard};
use super::spdy::{Opened, Output};
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output as Said;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use serde_json::Value;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Versions of the protocol, as clients name them.
pub(super) const PROTOCOLS: &[&str] =
    &["v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];
/// A client opens all its streams within this time.
const OPENING: Duration = Duration::from_secs(30);

/// What a command is to be connected with.
pub(super) struct Command {
    protocol: &'static str,
    attached: bool,
    /// How many streams the client opens.
    streams: usize,
}

impl Command {
    pub fn new(protocol: &'static str, start: &StreamStart, attached: bool) -> Self {
        let resizes = start.tty && matches!(protocol, "v4.channel.k8s.io" | "v3.channel.k8s.io");
        let ends = [true, start.stdin, start.stdout, start.stderr, resizes];
        Self { protocol, attached, streams: ends.into_iter().filter(|end| *end).count() }
    }

    /// Carries bytes both ways until the command ends, a side goes away, or the server ends.
    pub async fn serve(
        self,
        mut opened: mpsc::Receiver<Opened>,
        to_node: mpsc::Sender<StreamInput>,
        mut outputs: tonic::Streaming<StreamOutput>,
        shutdown: CancellationToken,
    ) {
        let mut streams: HashMap<String, Opened> = HashMap::new();
        let opening = async {
            while streams.len() < self.streams {
                let Some(stream) = opened.recv().await else { return false };
                streams.insert(stream.header("streamtype").to_owned(), stream);
            }
            true
        };
        if !tokio::time::timeout(OPENING, opening).await.unwrap_or(false) {
            return;
        }
        let typing = streams.remove("stdin").map(|stdin| tokio::spawn(type_in(stdin, to_node.clone())));
        if let Some(sizes) = streams.remove("resize") {
            tokio::spawn(resize(sizes, to_node.clone()));
        }
        let ends = ["error", "stdout", "stderr"].map(|name| streams.get(name).map(|stream| stream.output.clone()));
        let finished = tokio::select! {
            finished = self.told(&ends, &mut outputs) => finished,
            // Nothing more is opened: the client is gone.
            _ = opened.recv() => false,
            () = shutdown.cancelled() => true,
        };
        if finished {
            return;
        }
        let deliver = async {
            if let Some(typing) = typing {
                let _ = typing.await;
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
    async fn told(&self, ends: &[Option<Output>; 3], outputs: &mut tonic::Streaming<StreamOutput>) -> bool {
        let [error, stdout, stderr] = ends;
        let status = loop {
            let (to, data) = match outputs.message().await {
                Ok(Some(StreamOutput { output: Some(said) })) => match said {
                    Said::Stdout(data) => (stdout, data),
                    Said::Stderr(data) => (stderr, data),
                    Said::ExitCode(code) => break exited(code),
                },
                Ok(Some(_)) => continue,
                Ok(None) if self.attached => break exited(0),
                Ok(None) => break broken("the node ended the stream without an exit code"),
                Err(status) => break broken(status.message()),
            };
            if let Some(to) = to
                && !to.send(&data).await
            {
                return false;
            }
        };
        if let Some(error) = error {
            let why = status.get("message").and_then(Value::as_str);
            let said = match (self.protocol, why) {
                ("v4.channel.k8s.io", _) => status.to_string(),
                (_, why) => why.unwrap_or_default().to_owned(),
            };
            if !said.is_empty() {
                error.send(said.as_bytes()).await;
            }
        }
        for end in [stdout, stderr, error].into_iter().flatten() {
            end.close().await;
        }
        true
    }
}

async fn type_in(mut stdin: Opened, to_node: mpsc::Sender<StreamInput>) {
    while let Some(data) = stdin.input.recv().await {
        if to_node.send(StreamInput { input: Some(Input::Stdin(data)) }).await.is_err() {
            return;
        }
    }
    let _ = to_node.send(StreamInput { input: Some(Input::StdinClosed(true)) }).await;
}

async fn resize(mut sizes: Opened, to_node: mpsc::Sender<StreamInput>) {
    while let Some(data) = sizes.input.recv().await {
        if let Some(size) = resized(&data)
            && to_node.send(StreamInput { input: Some(Input::Resize(size)) }).await.is_err()
        {
            return;
        }
    }
}

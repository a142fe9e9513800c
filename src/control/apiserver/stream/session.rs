//! An exec or attach session between a client and a node, whatever protocol the client speaks.
//!
//! Both directions apply back-pressure and run independently, so unread input never holds up output. A session ends with a
//! `Status` for as long as its client is connected. If the client disconnects, the command keeps running, and the
//! session lasts until the node holds all input. A deadline would make the command take a part of its input for the whole,
//! with nobody left to tell.

use super::channels::{error_status, exit_status};
use super::location::ContainerLocation;
use super::{CHUNK_SIZE, InputError, NodeClients};
use crate::http::UpgradeHandle;
use futures::{Stream, StreamExt as _};
use raftsman_apimachinery::status::Status;
use raftsman_proto::v1::agent_client::AgentClient;
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use serde_json::Value;
use std::pin::pin;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Streaming;

const QUEUE_CAPACITY: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionKind {
    Exec,
    Attach,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputStream {
    Stdout,
    Stderr,
}

/// The reasons for which a master ends a session.
///
/// The session reports them itself, because an SPDY client takes a connection that fails without a `Status` for a success.
pub(super) struct Interruptions {
    pub shutdown: CancellationToken,
    pub revocation: UpgradeHandle,
}

/// The client-bound half of a session.
pub(super) trait ClientOutput: Send {
    /// Returns `false` if the client has disconnected.
    fn send(&mut self, stream: OutputStream, data: &[u8]) -> impl Future<Output = bool> + Send;

    /// Sends heartbeats until the client has disconnected. Must be cancel safe.
    fn keep_alive(&mut self) -> impl Future<Output = ()> + Send;
}

/// The node's side of a session. Dropping it closes the command's input and discards its further output.
pub(super) struct Session {
    kind: SessionKind,
    to_node: mpsc::Sender<StreamInput>,
    outputs: Streaming<StreamOutput>,
    _connection: DropGuard,
}

impl Session {
    /// # Errors
    ///
    /// The node is unreachable, or rejects the request.
    pub async fn open(
        nodes: &NodeClients,
        location: &ContainerLocation,
        kind: SessionKind,
        start: StreamStart,
    ) -> Result<Self, Status> {
        let (channel, connection) =
            nodes.exclusive_channel(&location.address).map_err(|error| Status::internal(error.to_string()))?;
        let mut agent = AgentClient::new(channel);

        let (to_node, inputs) = mpsc::channel(QUEUE_CAPACITY);
        // Cannot fail: the channel is still empty.
        let _ = to_node.try_send(StreamInput { input: Some(Input::Start(start)) });

        let inputs = ReceiverStream::new(inputs);
        let response = match kind {
            SessionKind::Exec => agent.exec(inputs).await,
            SessionKind::Attach => agent.attach(inputs).await,
        };
        let outputs = response.map_err(|status| location.node_error(&status))?.into_inner();

        Ok(Self { kind, to_node, outputs, _connection: connection })
    }

    /// Relays both ways, and returns the `Status` for the client, or `None` if it has disconnected. `inputs` ends when the
    /// client disconnects, not when it closes stdin.
    pub async fn relay(
        mut self,
        inputs: impl Stream<Item = Result<Input, InputError>>,
        client: &mut impl ClientOutput,
        interruptions: &Interruptions,
    ) -> Option<Value> {
        let disconnected = CancellationToken::new();
        let node = NodeInput { sender: &self.to_node, disconnected: &disconnected };

        let writing = async {
            let forwarding = forward_output(self.kind, &mut self.outputs, client);
            let status = disconnected.run_until_cancelled(forwarding).await.flatten();

            if status.is_none() {
                disconnected.cancel();
                // The node ends the stream to confirm that it holds all input.
                while let Ok(Some(_)) = self.outputs.message().await {}
            }
            status
        };

        tokio::select! {
            status = writing => status,
            error = node.forward(inputs) => Some(error_status(&error.to_string())),
            () = interruptions.shutdown.cancelled() => {
                Some(error_status("the master is shutting down; the command may still be running"))
            }
            () = interruptions.revocation.take_over() => {
                Some(error_status("your credentials were revoked; the command may still be running"))
            }
        }
    }
}

/// Returns the session's `Status`, or `None` if the client disconnects first.
async fn forward_output(
    kind: SessionKind,
    outputs: &mut Streaming<StreamOutput>,
    client: &mut impl ClientOutput,
) -> Option<Value> {
    loop {
        let message = tokio::select! {
            biased;
            () = client.keep_alive() => return None,
            message = outputs.message() => message,
        };

        let (stream, data) = match message.map(|message| message.map(|message| message.output)) {
            Ok(Some(Some(Output::Stdout(data)))) => (OutputStream::Stdout, data),
            Ok(Some(Some(Output::Stderr(data)))) => (OutputStream::Stderr, data),
            Ok(Some(Some(Output::ExitCode(code)))) => return Some(exit_status(code)),
            // A message of a newer node.
            Ok(Some(None)) => continue,
            // An attached client has seen all output; the container's exit code is in the pod's status.
            Ok(None) if kind == SessionKind::Attach => return Some(exit_status(0)),
            Ok(None) => return Some(error_status("the node ended the stream without an exit code")),
            Err(status) => return Some(error_status(status.message())),
        };

        if !client.send(stream, &data).await {
            return None;
        }
    }
}

struct NodeInput<'a> {
    sender: &'a mpsc::Sender<StreamInput>,
    disconnected: &'a CancellationToken,
}

impl NodeInput<'_> {
    /// Returns only if the client sends something invalid.
    async fn forward(&self, inputs: impl Stream<Item = Result<Input, InputError>>) -> InputError {
        let mut inputs = pin!(inputs);
        while let Some(input) = inputs.next().await {
            match input {
                Ok(input) => self.send(input).await,
                Err(error) => return error,
            }
        }

        self.disconnected.cancel();
        self.send(Input::StdinClosed(true)).await;
        self.send(Input::Detach(true)).await;

        std::future::pending().await
    }

    /// Splits stdin, because a node accepts no gRPC message above 4 MiB.
    async fn send(&self, input: Input) {
        let Input::Stdin(mut data) = input else { return self.send_message(input).await };

        while !data.is_empty() {
            let chunk = data.split_to(data.len().min(CHUNK_SIZE));
            self.send_message(Input::Stdin(chunk)).await;
        }
    }

    async fn send_message(&self, input: Input) {
        // An error means that the node has ended the stream, and its output says why.
        let _ = self.sender.send(StreamInput { input: Some(input) }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_command_that_pauses_for_days_gets_all_input_of_a_client_that_has_left() {
        let (sender, mut queue) = mpsc::channel(1);
        let disconnected = CancellationToken::new();
        let node = NodeInput { sender: &sender, disconnected: &disconnected };
        disconnected.cancel();

        let chunk = Input::Stdin(vec![0; CHUNK_SIZE].into());
        let mut forwarding = pin!(node.forward(stream::iter([Ok(Input::Stdin(vec![0; 2 * CHUNK_SIZE].into()))])));

        for expected in [chunk.clone(), chunk, Input::StdinClosed(true), Input::Detach(true)] {
            assert!(timeout(Duration::from_secs(86_400), &mut forwarding).await.is_err());
            assert!(queue.try_recv().unwrap().input == Some(expected));
        }
    }
}

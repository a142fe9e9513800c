//! An exec or attach session between a client and a node, whatever protocol the client speaks.
//!
//! Both directions apply back-pressure and run independently, so unread input never holds up output. A session ends with a
//! `Status` for as long as its client is connected. If the client disconnects, the input that it has sent is still delivered,
//! and the command keeps running.

use super::channels::{error_status, exit_status};
use super::location::ContainerLocation;
use super::{CHUNK_SIZE, DRAIN_TIMEOUT, InputError, NodeClients};
use futures::{Stream, StreamExt as _};
use raftsman_apimachinery::status::Status;
use raftsman_proto::v1::agent_client::AgentClient;
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use serde_json::Value;
use std::pin::pin;
use tokio::sync::mpsc;
use tokio::time::sleep;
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

/// The client has disconnected, and the command does not take its remaining input.
struct Stalled;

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
        shutdown: &CancellationToken,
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
            error = node.forward(inputs) => error.map(|error| error_status(&error.to_string())),
            () = shutdown.cancelled() => Some(error_status("the master is shutting down; the command may still be running")),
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
    /// Returns the client's error, or `None` once a client that has disconnected is no longer waited for.
    async fn forward(&self, inputs: impl Stream<Item = Result<Input, InputError>>) -> Option<InputError> {
        let mut inputs = pin!(inputs);
        while let Some(input) = inputs.next().await {
            match input {
                Ok(input) => self.send(input).await.ok()?,
                Err(error) => return Some(error),
            }
        }

        self.disconnected.cancel();
        self.send(Input::StdinClosed(true)).await.ok()?;
        self.send(Input::Detach(true)).await.ok()?;

        // Ending the session now would cancel the input that is still on its way, so wait for as long as the queue moves.
        loop {
            let free = self.sender.capacity();
            sleep(DRAIN_TIMEOUT).await;

            if self.sender.capacity() <= free {
                return None;
            }
        }
    }

    /// Splits stdin, because a node accepts no gRPC message above 4 MiB.
    async fn send(&self, input: Input) -> Result<(), Stalled> {
        let Input::Stdin(mut data) = input else { return self.send_message(input).await };

        while !data.is_empty() {
            let chunk = data.split_to(data.len().min(CHUNK_SIZE));
            self.send_message(Input::Stdin(chunk)).await?;
        }
        Ok(())
    }

    async fn send_message(&self, input: Input) -> Result<(), Stalled> {
        let deadline = async {
            self.disconnected.cancelled().await;
            sleep(DRAIN_TIMEOUT).await;
        };

        tokio::select! {
            biased;
            // An error means that the node has ended the stream, and its output says why.
            _ = self.sender.send(StreamInput { input: Some(input) }) => Ok(()),
            () = deadline => Err(Stalled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn unread_input_waits_only_while_its_client_is_connected() {
        let (sender, _unread) = mpsc::channel(1);
        let disconnected = CancellationToken::new();
        let node = NodeInput { sender: &sender, disconnected: &disconnected };

        let input = Input::Stdin(vec![0; 4 * CHUNK_SIZE].into());
        let mut forwarding = pin!(node.forward(stream::iter([Ok(input)])));
        assert!(timeout(100 * DRAIN_TIMEOUT, &mut forwarding).await.is_err());

        disconnected.cancel();
        assert!(timeout(2 * DRAIN_TIMEOUT, forwarding).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_command_gets_the_queued_input_of_a_client_that_has_left() {
        let (sender, mut queue) = mpsc::channel(QUEUE_CAPACITY);
        let disconnected = CancellationToken::new();
        let node = NodeInput { sender: &sender, disconnected: &disconnected };

        let input = Input::Stdin(vec![0; 4 * CHUNK_SIZE].into());
        let mut forwarding = pin!(node.forward(stream::iter([Ok(input)])));

        // Four chunks, the end of stdin and the detach.
        for _ in 0..6 {
            assert!(timeout(DRAIN_TIMEOUT * 3 / 4, &mut forwarding).await.is_err());
            queue.try_recv().unwrap();
        }
        assert!(timeout(3 * DRAIN_TIMEOUT, forwarding).await.is_ok());
    }
}

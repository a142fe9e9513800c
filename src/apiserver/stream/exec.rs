//! `pods/exec` and `pods/attach`: a WebSocket's channels to the node's gRPC stream and back.

use super::channels::{Dialect, PROTOCOLS, STATUS, STDERR, STDOUT};
use super::commands::{self, Command};
use super::detach::{detach, discard};
use super::place::{self, Place};
use super::socket::{Socket, handshake};
use super::spdy;
use super::tunnel::{speaks_spdy, upgraded};
use crate::http::{Answer, Asked, Front};
use crate::write::{Caller, Target};
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::OnUpgrade;
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

/// Between pings, which keep middle boxes from forgetting a silent session.
const PINGS: Duration = Duration::from_secs(30);

/// Answers exec, attach and port-forward.
///
/// # Errors
/// 400 without a WebSocket or for the container, 404, and what the node refuses.
pub(crate) async fn connect(
    front: &Arc<Front>,
    target: &Target,
    asked: &Asked,
    upgrade: Option<OnUpgrade>,
) -> Result<Answer, Status> {
    if target.part == Some(Subresource::PortForward) {
        return super::forward::forward(front, target, asked, upgrade).await;
    }
    // First what is wrong with the request itself, however it is sent.
    let place = place::find(&front.api, target, &asked.params)
        .await?
        .ok_or_else(|| Status::bad_request(format!("pod {} does not have a host assigned", target.name)))?;
    let start = start(target, asked, &place)?;
    let (part, caller) =
        (target.part.map_or("", Subresource::path), Caller::client(asked.user.clone(), asked.manager()));
    let options = json!({
        "kind": if part == "attach" { "PodAttachOptions" } else { "PodExecOptions" }, "apiVersion": "v1",
        "stdin": start.stdin, "stdout": start.stdout, "stderr": start.stderr, "tty": start.tty,
        "container": start.container, "command": start.command,
    });
    front.api.may_connect(&caller, target, &options).await?;
    if speaks_spdy(&asked.headers) {
        let attached = target.part == Some(Subresource::Attach);
        let (to_node, outputs) = begin(front, &place, start.clone(), attached).await?;
        let shutdown = front.shutdown.clone();
        return upgraded(&asked.headers, upgrade, commands::PROTOCOLS, move |protocol, io| {
            Command::new(protocol, &start, attached).serve(spdy::open(io), to_node, outputs, shutdown)
        });
    }
    let handshake = handshake(&asked.headers, upgrade, PROTOCOLS)?;
    let dialect = Dialect::of(handshake.protocol);
    let greeted = match (start.stdout, start.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => STATUS,
    };
    let attached = target.part == Some(Subresource::Attach);
    let (to_node, outputs) = begin(front, &place, start, attached).await?;
    let shutdown = front.shutdown.clone();
    Ok(handshake.accept(move |mut socket| async move {
        // Tells the client that the connection stands. One that has left already may have sent input.
        let _ = socket.send(dialect.message(greeted, &[])).await;
        relay(socket, dialect, to_node, outputs, attached, shutdown).await;
    }))
}

/// Begins the stream on the pod's node.
async fn begin(
    front: &Front,
    place: &Place,
    start: StreamStart,
    attached: bool,
) -> Result<(mpsc::Sender<StreamInput>, tonic::Streaming<StreamOutput>), Status> {
    let (to_node, inputs) = mpsc::channel(16);
    // There is room: nothing was sent yet.
    let _ = to_node.try_send(StreamInput { input: Some(Input::Start(start)) });
    let mut agent = front.nodes.agent(place.address).map_err(|error| Status::internal(error.to_string()))?;
    let inputs = ReceiverStream::new(inputs);
    let outputs = if attached { agent.attach(inputs).await } else { agent.exec(inputs).await };
    Ok((to_node, outputs.map_err(|status| place.failed(&status))?.into_inner()))
}

fn start(target: &Target, asked: &Asked, place: &Place) -> Result<StreamStart, Status> {
    let params = &asked.params;
    let flag = |name: &str| params.flag(name).map(|value| value.unwrap_or(false));
    let start = StreamStart {
        pod: Some(place.pod.clone()),
        container: place.container.clone(),
        command: params.all("command"),
        tty: flag("tty")?,
        stdin: flag("stdin")?,
        stdout: flag("stdout")?,
        // A terminal has one output: upstream drops the other wish, too.
        stderr: flag("stderr")? && !flag("tty")?,
    };
    if target.part == Some(Subresource::Exec) && start.command.is_empty() {
        return Err(Status::bad_request("you must specify at least one command for the container"));
    }
    if !start.stdin && !start.stdout && !start.stderr {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    Ok(start)
}

/// Carries messages both ways until the command ends, a side goes away, or the server ends.
async fn relay(
    socket: Socket,
    dialect: Dialect,
    to_node: mpsc::Sender<StreamInput>,
    mut outputs: tonic::Streaming<StreamOutput>,
    attached: bool,
    shutdown: CancellationToken,
) {
    let (mut to_client, mut from_client) = socket.split();
    let mut pings = tokio::time::interval(PINGS);
    let disconnected = CancellationToken::new();
    let reading = async {
        while let Some(Ok(message)) = from_client.next().await {
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Text(text) => text.into(),
                Message::Close(_) => break,
                _ => continue,
            };
            if let Some(input) = dialect.input(&bytes)
                && to_node.send(input).await.is_err()
            {
                // The node listens no more; what it still says is carried on.
                std::future::pending::<()>().await;
            }
        }
        disconnected.cancel();
        detach(&to_node).await;
        std::future::pending::<()>().await;
    };
    let writing = async {
        let forward = async {
            loop {
                tokio::select! {
                    output = outputs.message() => {
                        let (message, last) = match output {
                            Ok(Some(output)) => dialect.output(output),
                            // An attached client has seen all output; how the container ended stands in the pod's status.
                            Ok(None) if attached => (dialect.exited(0), true),
                            Ok(None) => (dialect.broken("the node ended the stream without an exit code"), true),
                            Err(status) => (dialect.broken(status.message()), true),
                        };
                        let failed = match message {
                            Some(message) => to_client.send(message).await.is_err(),
                            None => false,
                        };
                        if failed || last {
                            break !failed;
                        }
                    }
                    _ = pings.tick() => if to_client.send(Message::Ping(Default::default())).await.is_err() { break false },
                }
            }
        };
        if disconnected.run_until_cancelled(forward).await != Some(true) {
            discard(&mut outputs).await;
            return false;
        }
        to_client.send(super::socket::goodbye()).await.is_ok()
    };
    let told = tokio::select! {
        () = reading => false,
        told = writing => told,
        () = shutdown.cancelled() => false,
    };
    if told {
        super::socket::part(&mut from_client).await;
    }
}

//! `pods/exec` and `pods/attach`: relays between a WebSocket's channels and the node's gRPC stream.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/rest/subresources.go`.

use super::channels::{ChannelProtocol, PROTOCOLS, STATUS, STDERR, STDOUT};
use super::detach::{detach, discard};
use super::exec_spdy::{self, SpdySession};
use super::location::{self, ContainerLocation};
use super::spdy;
use super::tunnel::{is_spdy_upgrade, upgrade_to_spdy};
use super::websocket::{Socket, handshake};
use crate::http::{Handler, HttpResponse, RequestContext};
use crate::write::{Caller, Target};
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{StreamInput, StreamOutput, StreamStart};
use raftsman_resources::kind::Subresource;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

/// Pings keep middleboxes from dropping an idle session.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Handles exec, attach and port-forward requests.
///
/// # Errors
///
/// 400 for a missing upgrade or an invalid container, 404, and errors from the node.
pub(crate) async fn connect(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    upgrade: Option<OnUpgrade>,
) -> Result<HttpResponse, Status> {
    if target.subresource == Some(Subresource::PortForward) {
        return super::portforward::forward(handler, target, ctx, upgrade).await;
    }

    // Report errors in the request itself before errors in its transport.
    let location = location::find(&handler.api, target, &ctx.params)
        .await?
        .ok_or_else(|| Status::bad_request(format!("pod {} does not have a host assigned", target.name)))?;
    let start = start_message(target, ctx, &location)?;

    let subresource = target.subresource.map_or("", Subresource::path);
    let caller = Caller::client(ctx.user.clone(), ctx.default_field_manager());
    let options = json!({
        "kind": if subresource == "attach" { "PodAttachOptions" } else { "PodExecOptions" }, "apiVersion": "v1",
        "stdin": start.stdin, "stdout": start.stdout, "stderr": start.stderr, "tty": start.tty,
        "container": start.container, "command": start.command,
    });
    handler.api.admit_connect(&caller, target, &options).await?;

    if is_spdy_upgrade(&ctx.headers) {
        let attached = target.subresource == Some(Subresource::Attach);
        let (to_node, outputs) = open_node_stream(handler, &location, start.clone(), attached).await?;
        let shutdown = handler.shutdown.clone();
        return upgrade_to_spdy(&ctx.headers, upgrade, exec_spdy::PROTOCOLS, move |protocol, io| {
            SpdySession::new(protocol, &start, attached).serve(spdy::open(io), to_node, outputs, shutdown)
        });
    }

    let handshake = handshake(&ctx.headers, upgrade, PROTOCOLS)?;
    let channel_protocol = ChannelProtocol::from_subprotocol(handshake.protocol);
    let first_channel = match (start.stdout, start.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => STATUS,
    };

    let attached = target.subresource == Some(Subresource::Attach);
    let (to_node, outputs) = open_node_stream(handler, &location, start, attached).await?;
    let shutdown = handler.shutdown.clone();

    Ok(handshake.accept(move |mut socket| async move {
        // An empty message tells the client that the session is ready. Ignore failure: a client that has already left
        // may have sent input.
        let _ = socket.send(channel_protocol.message(first_channel, &[])).await;
        relay(socket, channel_protocol, to_node, outputs, attached, shutdown).await;
    }))
}

async fn open_node_stream(
    handler: &Handler,
    location: &ContainerLocation,
    start: StreamStart,
    attached: bool,
) -> Result<(mpsc::Sender<StreamInput>, tonic::Streaming<StreamOutput>), Status> {
    let (to_node, inputs) = mpsc::channel(16);
    // Cannot fail: the channel is still empty.
    let _ = to_node.try_send(StreamInput { input: Some(Input::Start(start)) });

    let mut agent = handler.nodes.agent(&location.address).map_err(|error| Status::internal(error.to_string()))?;
    let inputs = ReceiverStream::new(inputs);
    let outputs = if attached { agent.attach(inputs).await } else { agent.exec(inputs).await };
    Ok((to_node, outputs.map_err(|status| location.node_error(&status))?.into_inner()))
}

fn start_message(target: &Target, ctx: &RequestContext, location: &ContainerLocation) -> Result<StreamStart, Status> {
    let params = &ctx.params;
    let flag = |name: &str| params.flag(name).map(|value| value.unwrap_or(false));
    let start = StreamStart {
        pod: Some(location.pod.clone()),
        container: location.container.clone(),
        command: params.all("command"),
        tty: flag("tty")?,
        stdin: flag("stdin")?,
        stdout: flag("stdout")?,
        // A terminal has a single output, so stderr is ignored, as upstream does.
        stderr: flag("stderr")? && !flag("tty")?,
    };

    if target.subresource == Some(Subresource::Exec) && start.command.is_empty() {
        return Err(Status::bad_request("you must specify at least one command for the container"));
    }
    if !start.stdin && !start.stdout && !start.stderr {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }

    Ok(start)
}

/// Relays messages both ways until the command exits, either side disconnects, or the server shuts down.
async fn relay(
    socket: Socket,
    protocol: ChannelProtocol,
    to_node: mpsc::Sender<StreamInput>,
    mut outputs: tonic::Streaming<StreamOutput>,
    attached: bool,
    shutdown: CancellationToken,
) {
    let (mut to_client, mut from_client) = socket.split();
    let mut pings = tokio::time::interval(PING_INTERVAL);
    let disconnected = CancellationToken::new();

    let reading = async {
        while let Some(Ok(message)) = from_client.next().await {
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Text(text) => text.into(),
                Message::Close(_) => break,
                _ => continue,
            };
            if let Some(input) = protocol.input(&bytes)
                && to_node.send(input).await.is_err()
            {
                // The node has stopped reading; keep relaying its output.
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
                            Ok(Some(output)) => {
                                let has_exited = matches!(output.output, Some(Output::ExitCode(_)));
                                (protocol.output(output), has_exited)
                            }
                            // An attached client has seen all output; the container's exit code is in the pod's status.
                            Ok(None) if attached => (protocol.exit_message(0), true),
                            Ok(None) => (protocol.error_message("the node ended the stream without an exit code"), true),
                            Err(status) => (protocol.error_message(status.message()), true),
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
        to_client.send(super::websocket::close_frame()).await.is_ok()
    };

    let close_sent = tokio::select! {
        () = reading => false,
        close_sent = writing => close_sent,
        () = shutdown.cancelled() => false,
    };
    if close_sent {
        super::websocket::wait_for_close(&mut from_client).await;
    }
}

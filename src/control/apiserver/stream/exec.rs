//! `pods/exec` and `pods/attach`: relays between a WebSocket's channels and the node's gRPC stream.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/rest/subresources.go`.

use super::channels::{ChannelProtocol, PROTOCOLS, STATUS, STDERR, STDOUT};
use super::exec_spdy::{self, SpdyExec};
use super::location::{self, ContainerLocation};
use super::session::{ClientOutput, Interruptions, OutputStream, Session, SessionKind};
use super::spdy;
use super::tunnel::{is_spdy_upgrade, upgrade_to_spdy};
use super::websocket::{self, Heartbeats, Socket, handshake};
use crate::http::{Handler, HttpResponse, RequestContext};
use crate::write::{Caller, Target};
use futures::stream::SplitSink;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use raftsman_proto::v1::StreamStart;
use raftsman_resources::kind::Subresource;
use serde_json::json;
use std::future::ready;
use std::sync::Arc;
use tokio_tungstenite::tungstenite::Message;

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

    let kind = if target.subresource == Some(Subresource::Attach) { SessionKind::Attach } else { SessionKind::Exec };
    let caller = Caller::client(ctx.user.clone(), ctx.default_field_manager());
    let options = json!({
        "kind": if kind == SessionKind::Attach { "PodAttachOptions" } else { "PodExecOptions" }, "apiVersion": "v1",
        "stdin": start.stdin, "stdout": start.stdout, "stderr": start.stderr, "tty": start.tty,
        "container": start.container, "command": start.command,
    });
    handler.api.admit_connect(&caller, target, &options, &ctx.warnings).await?;

    let interruptions = Interruptions { shutdown: handler.shutdown.clone(), revocation: ctx.revocation.clone() };
    if is_spdy_upgrade(&ctx.headers) {
        let session = Session::open(&handler.nodes, &location, kind, start.clone()).await?;
        return upgrade_to_spdy(&ctx.headers, upgrade, exec_spdy::PROTOCOLS, move |protocol, io| {
            SpdyExec::new(protocol, &start).serve(spdy::open(io), session, interruptions)
        });
    }

    let handshake = handshake(&ctx.headers, upgrade, PROTOCOLS)?;
    let channel_protocol = ChannelProtocol::from_subprotocol(handshake.protocol);
    let first_channel = match (start.stdout, start.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => STATUS,
    };

    let session = Session::open(&handler.nodes, &location, kind, start).await?;

    Ok(handshake.accept(move |mut socket| async move {
        // An empty message tells the client that the session is ready. Ignore failure: a client that has already left
        // may have sent input.
        let _ = socket.send(channel_protocol.message(first_channel, &[])).await;
        relay(socket, channel_protocol, session, interruptions).await;
    }))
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

/// Relays a session over a WebSocket's channels.
async fn relay(socket: Socket, protocol: ChannelProtocol, session: Session, interruptions: Interruptions) {
    let (to_client, mut from_client) = socket.split();
    let mut client = Channels { to_client, protocol, heartbeats: Heartbeats::new() };

    let inputs = websocket::data_messages(&mut from_client).try_filter_map(|message| ready(protocol.input(&message)));
    let Some(status) = session.relay(inputs, &mut client, &interruptions).await else { return };

    if let Some(message) = protocol.status_message(&status)
        && client.to_client.send(message).await.is_err()
    {
        return;
    }
    websocket::close(client.to_client, from_client, websocket::close_frame()).await;
}

struct Channels {
    to_client: SplitSink<Socket, Message>,
    protocol: ChannelProtocol,
    heartbeats: Heartbeats,
}

impl ClientOutput for Channels {
    async fn send(&mut self, stream: OutputStream, data: &[u8]) -> bool {
        let channel = match stream {
            OutputStream::Stdout => STDOUT,
            OutputStream::Stderr => STDERR,
        };

        self.to_client.send(self.protocol.message(channel, data)).await.is_ok()
    }

    async fn keep_alive(&mut self) {
        while self.to_client.send(self.heartbeats.next().await).await.is_ok() {}
    }
}

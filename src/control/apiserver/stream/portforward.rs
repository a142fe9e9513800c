//! `pods/portforward`: multiplexes any number of connections to a pod's ports over one client connection.

use super::CHUNK_SIZE;
use super::channels::ChannelProtocol;
use super::location;
use super::portforward_websocket;
use super::spdy::{self, Failure, SpdyConnection, SpdyStream, StreamWriter};
use super::tunnel::{upgrade_to_spdy, websocket_tunnel};
use super::websocket::{handshake, is_websocket_upgrade};
use crate::dialer;
use crate::http::{Handler, HttpResponse, RequestContext};
use crate::shares::{self, Reservation};
use crate::write::{Caller, Target, store_error};
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use serde_json::json;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// The subprotocol over SPDY.
const PROTOCOL: &str = "portforward.k8s.io";
/// The subprotocol of SPDY tunneled through a WebSocket.
const TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
/// How long a pod has to take the remaining input of a client that has left. Its connection is then reset.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Output that is discarded for a client that has left, in case the pod reads its input only after writing it.
const MAX_DISCARDED_BYTES: u64 = 4 << 20;

/// Handles a port-forward request.
///
/// # Errors
///
/// 404 if the pod does not exist; 400 if it is not running or the request is not an upgrade.
pub(super) async fn forward(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    upgrade: Option<OnUpgrade>,
) -> Result<HttpResponse, Status> {
    let pod = location::get_pod(&handler.api, target).await?.pod;
    if raftsman_apimachinery::value::At::text(&pod, "status.phase") != "Running" {
        let phase = raftsman_apimachinery::value::At::text(&pod, "status.phase");
        return Err(Status::bad_request(format!(
            "unable to forward port because pod is not running. Current status={phase}"
        )));
    }

    let caller = Caller::client(ctx.user.clone(), ctx.default_field_manager());
    let options = json!({ "kind": "PodPortForwardOptions", "apiVersion": "v1" });
    handler.api.admit_connect(&caller, target, &options, &ctx.warnings).await?;

    let forwarder =
        Arc::new(Forwarder { handler: handler.clone(), namespace: target.namespace.clone(), pod: target.name.clone() });
    if is_websocket_upgrade(&ctx.headers) {
        let [plain, base64, none] = portforward_websocket::PROTOCOLS;
        let handshake = handshake(&ctx.headers, upgrade, &[TUNNEL_PROTOCOL, plain, base64, none])?;
        if handshake.protocol == TUNNEL_PROTOCOL {
            return Ok(handshake.accept(move |socket| forwarder.serve(spdy::open(websocket_tunnel(socket)))));
        }

        let protocol = ChannelProtocol::from_subprotocol(handshake.protocol);
        let ports = portforward_websocket::parse_ports(&ctx.params)?;
        let reservation = shares::reserve(ports.len() * STREAM_BYTES)?;

        return Ok(handshake.accept(move |socket| async move {
            portforward_websocket::serve(forwarder, socket, protocol, ports).await;
            drop(reservation);
        }));
    }

    upgrade_to_spdy(&ctx.headers, upgrade, &[PROTOCOL], move |_, io| forwarder.serve(spdy::open(io)))
}

/// What one stream counts towards a tenant's share: an estimate of its buffers.
const STREAM_BYTES: usize = 512 << 10;

/// The client-bound half of one forwarded connection.
pub(super) trait ClientSink: Sync {
    /// Sends data. Returns `false` if the client has disconnected.
    fn send(&self, data: &[u8]) -> impl Future<Output = bool> + Send;

    /// Waits until the client has disconnected.
    fn closed(&self) -> impl Future<Output = ()> + Send;
}

impl ClientSink for StreamWriter {
    async fn send(&self, data: &[u8]) -> bool {
        StreamWriter::send(self, data).await
    }

    async fn closed(&self) {
        StreamWriter::closed(self).await;
    }
}

/// Connects a client to the ports of one pod.
pub(super) struct Forwarder {
    handler: Arc<Handler>,
    namespace: String,
    pod: String,
}

impl Forwarder {
    /// Serves one client's streams: a data stream and an error stream per connection.
    async fn serve(self: Arc<Self>, mut client: SpdyConnection) {
        let mut errors: HashMap<String, (StreamWriter, Option<Reservation>)> = HashMap::new();
        let shutdown = self.handler.shutdown.clone();
        while let Some(stream) =
            tokio::select! { stream = client.accept() => stream, () = shutdown.cancelled() => None }
        {
            let reservation = match shares::reserve(STREAM_BYTES) {
                Ok(reservation) => reservation,
                Err(status) if stream.header("streamtype") == "error" => {
                    stream.output.send(status.message.as_bytes()).await;
                    return;
                }
                Err(_) => return,
            };

            let request = stream.header("requestid").to_owned();
            match stream.header("streamtype") {
                "error" => {
                    errors.insert(request, (stream.output, reservation));
                }
                _ => {
                    let error = errors.remove(&request).map(|(output, _)| output);
                    let connection = self.clone().connect(stream, error, client.failure());
                    task::spawn(async move {
                        connection.await;
                        drop(reservation);
                    });
                }
            }
        }
    }

    async fn connect(self: Arc<Self>, mut stream: SpdyStream, error: Option<StreamWriter>, failure: Failure) {
        let output = stream.output.clone();
        let port = stream.header("port").to_owned();

        let result = tokio::select! {
            result = self.relay(&mut stream.input, &output, &port) => result,
            () = self.wait_for_shutdown() => Err(Status::unavailable("the master is shutting down")),
        };
        // A stream that has ended must not hold up the session's input.
        drop(stream);

        let result = result.and_then(|()| failure.check().map_err(|error| Status::bad_request(error.to_string())));
        if let (Err(status), Some(error)) = (result, &error) {
            error.send(self.error_message(&port, &status).as_bytes()).await;
        }

        output.close().await;
        if let Some(error) = error {
            error.close().await;
        }
    }

    pub(super) async fn wait_for_shutdown(&self) {
        self.handler.shutdown.cancelled().await;
    }

    /// Formats the error that the client receives for a failed connection.
    pub(super) fn error_message(&self, port: &str, status: &Status) -> String {
        format!("error forwarding port {port} to pod {}: {}", self.pod, status.message)
    }

    /// Relays bytes both ways until the pod closes its side or the client disconnects.
    ///
    /// # Errors
    ///
    /// The port is unreachable, or the connection to it breaks.
    pub(super) async fn relay(
        &self,
        input: &mut mpsc::Receiver<Bytes>,
        output: &impl ClientSink,
        port: &str,
    ) -> Result<(), Status> {
        let view = self.handler.api.store().read().await.map_err(|error| store_error(&error))?;
        let pod_port = format!("{}:{port}", self.pod);
        let reference = dialer::TargetRef { plural: "pods", namespace: &self.namespace, name: &pod_port };
        let target = dialer::DialTarget::resolve(&view, self.handler.api.config().node_port, &reference)?;
        let target = dialer::DialTarget { pod_ip_only: false, ..target };
        let connection = dialer::dial_exclusive(&self.handler.nodes, &target).await?;
        let (from_pod, mut to_pod) = tokio::io::split(connection);

        // If a write fails, the read side says why. Until then, the rest of the input is discarded.
        let sending = async {
            while let Some(data) = input.recv().await {
                if to_pod.write_all(&data).await.is_err() {
                    input.close();
                }
            }
            let _ = to_pod.shutdown().await;
        };

        // Once the pod has closed its side, further client input is pointless.
        let mut receiving = std::pin::pin!(receive(from_pod, output));
        let received = tokio::select! {
            received = &mut receiving => received,
            () = sending => receiving.await,
        };

        received.map_err(|error| Status::unavailable(error.to_string()))
    }
}

/// Copies the pod's output. If the client disconnects, gives the pod some time to read the remaining input.
async fn receive(mut from_pod: impl AsyncRead + Unpin, output: &impl ClientSink) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_SIZE];

    loop {
        let length = tokio::select! {
            length = from_pod.read(&mut chunk) => length?,
            () = output.closed() => break,
        };
        if length == 0 {
            return Ok(());
        }
        if !output.send(chunk.get(..length).unwrap_or_default()).await {
            break;
        }
    }

    let mut rest = from_pod.take(MAX_DISCARDED_BYTES);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
    Ok(())
}

//! `pods/portforward`: connections to ports of a pod, as many as the client opens, within one.

use super::channelled;
use super::channels::Dialect;
use super::place;
use super::socket::{handshake, is_asked_for};
use super::spdy::{self, Opened, Output};
use super::tunnel::{tunnelled, upgraded};
use crate::http::{Answer, Asked, Front};
use crate::reach;
use crate::write::{Caller, Target, store_error};
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use raftsman_api::status::Status;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// The protocol within SPDY.
const PROTOCOL: &str = "portforward.k8s.io";
/// The same within a WebSocket.
const TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";
const PIECE: usize = 32 * 1024;

/// Answers port-forward.
///
/// # Errors
/// 404 for a pod that is not there, 400 for one that does not run or without an upgrade.
pub(super) async fn forward(
    front: &Arc<Front>,
    target: &Target,
    asked: &Asked,
    upgrade: Option<OnUpgrade>,
) -> Result<Answer, Status> {
    let (_, _, pod) = place::pod(&front.api, target).await?;
    if raftsman_api::value::At::text(&pod, "status.phase") != "Running" {
        let phase = raftsman_api::value::At::text(&pod, "status.phase");
        return Err(Status::bad_request(format!(
            "unable to forward port because pod is not running. Current status={phase}"
        )));
    }
    let caller = Caller::client(asked.user.clone(), asked.manager());
    let options = json!({ "kind": "PodPortForwardOptions", "apiVersion": "v1" });
    front.api.may_connect(&caller, target, &options).await?;
    let forwarder =
        Arc::new(Forwarder { front: front.clone(), namespace: target.namespace.clone(), pod: target.name.clone() });
    if is_asked_for(&asked.headers) {
        let [plain, base64, none] = channelled::PROTOCOLS;
        let handshake = handshake(&asked.headers, upgrade, &[TUNNEL, plain, base64, none])?;
        if handshake.protocol == TUNNEL {
            return Ok(handshake.accept(move |socket| forwarder.serve(spdy::open(tunnelled(socket)))));
        }
        let (dialect, ports) = (Dialect::of(handshake.protocol), channelled::ports(&asked.params)?);
        return Ok(handshake.accept(move |socket| channelled::serve(forwarder, socket, dialect, ports)));
    }
    upgraded(&asked.headers, upgrade, &[PROTOCOL], move |_, io| forwarder.serve(spdy::open(io)))
}

/// The way to the client of one connection.
pub(super) trait Way: Sync {
    /// Sends data; `false`: the client is gone.
    fn send(&self, data: &[u8]) -> impl Future<Output = bool> + Send;
}

impl Way for Output {
    async fn send(&self, data: &[u8]) -> bool {
        Output::send(self, data).await
    }
}

/// Connects a client with ports of one pod.
pub(super) struct Forwarder {
    front: Arc<Front>,
    namespace: String,
    pod: String,
}

impl Forwarder {
    /// Serves the streams of one client: for each connection one for its data, and one for what goes wrong.
    async fn serve(self: Arc<Self>, mut streams: mpsc::Receiver<Opened>) {
        let mut errors: HashMap<String, Output> = HashMap::new();
        let shutdown = self.front.shutdown.clone();
        while let Some(stream) = tokio::select! { stream = streams.recv() => stream, () = shutdown.cancelled() => None }
        {
            let request = stream.header("requestid").to_owned();
            match stream.header("streamtype") {
                "error" => drop(errors.insert(request, stream.output)),
                _ => {
                    let error = errors.remove(&request);
                    tokio::spawn(self.clone().connect(stream, error));
                }
            }
        }
    }

    async fn connect(self: Arc<Self>, mut stream: Opened, error: Option<Output>) {
        let output = stream.output.clone();
        let port = stream.header("port").to_owned();
        if let Err(why) = self.carry(&mut stream.input, &output, &port).await
            && let Some(error) = &error
        {
            error.send(self.failed(&port, &why).as_bytes()).await;
        }
        output.close().await;
        if let Some(error) = error {
            error.close().await;
        }
    }

    /// The server ends.
    pub(super) async fn ended(&self) {
        self.front.shutdown.cancelled().await;
    }

    /// What a client is told of a connection that failed.
    pub(super) fn failed(&self, port: &str, why: &Status) -> String {
        format!("error forwarding port {port} to pod {}: {}", self.pod, why.message)
    }

    /// Carries bytes both ways until both sides have ended.
    ///
    /// # Errors
    /// What keeps the port from being reached.
    pub(super) async fn carry(
        &self,
        input: &mut mpsc::Receiver<Bytes>,
        output: &impl Way,
        port: &str,
    ) -> Result<(), Status> {
        let view = self.front.api.store.read().await.map_err(|error| store_error(&error))?;
        let named = format!("{}:{port}", self.pod);
        let what = reach::Named { plural: "pods", namespace: &self.namespace, name: &named };
        let place = reach::Place::find(&view, self.front.api.config.node_port, &what)?;
        let place = reach::Place { pod_ip_only: false, ..place };
        let (mut from_pod, mut to_pod) = tokio::io::split(reach::open(&self.front.nodes, &place).await?);
        let sending = async {
            while let Some(data) = input.recv().await {
                if to_pod.write_all(&data).await.is_err() {
                    return;
                }
            }
            let _ = to_pod.shutdown().await;
        };
        let receiving = async {
            let mut piece = vec![0; PIECE];
            while let Ok(length @ 1..) = from_pod.read(&mut piece).await {
                if !output.send(piece.get(..length).unwrap_or_default()).await {
                    return;
                }
            }
        };
        // Once the pod has said all, nothing more comes of what the client says.
        tokio::pin!(receiving);
        tokio::select! {
            () = &mut receiving => {}
            () = sending => receiving.await,
        }
        Ok(())
    }
}

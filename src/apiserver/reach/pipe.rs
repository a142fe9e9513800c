//! Connections to pods, through their nodes, and to other endpoints.

use super::Io;
use super::place::{End, Place};
use crate::stream::NodeClients;
use futures::StreamExt as _;
use raftsman_api::status::Status;
use raftsman_proto::v1::ForwardInput;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const PIECE: usize = 32 * 1024;
const QUEUE: usize = 16;
/// A server outside the cluster has so long to take a connection.
const PATIENCE: Duration = Duration::from_secs(10);

/// Opens it. It ends when this is dropped.
///
/// # Errors
/// The node, or the pod's port, cannot be reached.
pub(crate) async fn open(nodes: &NodeClients, place: &Place) -> Result<Box<dyn Io>, Status> {
    let (pod, port, node) = match &place.end {
        End::Pod { pod, port, node } => (pod, *port, *node),
        End::Outside(address) => {
            let connecting = tokio::time::timeout(PATIENCE, TcpStream::connect(address)).await;
            let connected = connecting.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
            let away = |error| Status::unavailable(format!("error trying to reach {address}: {error}"));
            return Ok(Box::new(connected.map_err(away)?));
        }
    };
    let mut agent = nodes.agent(node).map_err(|error| Status::internal(error.to_string()))?;
    let (to_node, inputs) = mpsc::channel(QUEUE);
    let pod_ip_only = place.pod_ip_only;
    let first = ForwardInput { pod: Some(pod.clone()), port: port.into(), pod_ip_only, ..ForwardInput::default() };
    // There is room: nothing was sent yet.
    let _ = to_node.try_send(first);
    let chunks = agent.port_forward(ReceiverStream::new(inputs)).await;
    let mut chunks = chunks
        .map_err(|status| {
            Status::unavailable(format!("error trying to reach {}: {}", place.shown(), status.message()))
        })?
        .into_inner();
    let (ours, theirs) = tokio::io::duplex(2 * PIECE);
    let (mut from_client, mut to_client) = tokio::io::split(theirs);
    tokio::spawn(async move {
        let mut piece = vec![0; PIECE];
        while let Ok(length @ 1..) = from_client.read(&mut piece).await {
            let data = piece.get(..length).unwrap_or_default().to_vec().into();
            if to_node.send(ForwardInput { data, ..ForwardInput::default() }).await.is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some(Ok(chunk)) = chunks.next().await {
            if to_client.write_all(&chunk.data).await.is_err() {
                return;
            }
        }
        let _ = to_client.shutdown().await;
    });
    Ok(Box::new(ours))
}

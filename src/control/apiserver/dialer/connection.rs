//! Connections to pods, through their nodes, and to other endpoints.

use super::Io;
use super::service_resolver::{DialTarget, Route};
use crate::stream::NodeClients;
use futures::StreamExt as _;
use raftsman_apimachinery::status::Status;
use raftsman_proto::v1::ForwardInput;
use raftsman_util::task;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const CHUNK_SIZE: usize = 32 * 1024;
const QUEUE_CAPACITY: usize = 16;
/// Connect timeout for endpoints outside the cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a connection to the target. Dropping it closes the connection.
///
/// # Errors
///
/// The node or the pod's port is unreachable.
pub(crate) async fn dial(nodes: &NodeClients, target: &DialTarget) -> Result<Box<dyn Io>, Status> {
    let (pod, port, node) = match &target.route {
        Route::Pod { pod, port, node } => (pod, *port, node),
        Route::External(address) => {
            let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
            let connected = connecting.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
            let unreachable = |error| Status::unavailable(format!("error trying to reach {address}: {error}"));
            return Ok(Box::new(connected.map_err(unreachable)?));
        }
    };

    let mut agent = nodes.agent(node).map_err(|error| Status::internal(error.to_string()))?;
    let (to_node, inputs) = mpsc::channel(QUEUE_CAPACITY);
    let pod_ip_only = target.pod_ip_only;
    let first = ForwardInput { pod: Some(pod.clone()), port: port.into(), pod_ip_only, ..ForwardInput::default() };
    // Cannot fail: the channel is still empty.
    let _ = to_node.try_send(first);

    let chunks = agent.port_forward(ReceiverStream::new(inputs)).await;
    let mut chunks = chunks
        .map_err(|status| {
            Status::unavailable(format!("error trying to reach {}: {}", target.describe(), status.message()))
        })?
        .into_inner();

    let (client_end, relay_end) = tokio::io::duplex(2 * CHUNK_SIZE);
    let (mut from_client, mut to_client) = tokio::io::split(relay_end);
    task::spawn(async move {
        let mut chunk = vec![0; CHUNK_SIZE];
        while let Ok(length @ 1..) = from_client.read(&mut chunk).await {
            let data = chunk.get(..length).unwrap_or_default().to_vec().into();
            if to_node.send(ForwardInput { data, ..ForwardInput::default() }).await.is_err() {
                return;
            }
        }
    });

    task::spawn(async move {
        while let Some(Ok(chunk)) = chunks.next().await {
            if to_client.write_all(&chunk.data).await.is_err() {
                return;
            }
        }
        let _ = to_client.shutdown().await;
    });

    Ok(Box::new(client_end))
}

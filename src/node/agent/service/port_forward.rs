//! Port forwarding: relays bytes to and from a TCP port inside a pod.

use super::agent::{AgentService, Chunks, to_status};
use crate::span::spawn_in_span;
use bytes::Bytes;
use futures::Stream;
use nix::sched::{CloneFlags, setns};
use raftsman_proto::v1::{Chunk, ForwardInput};
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, PodSpec, PodStatus};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_SIZE: usize = 32 * 1024;
const QUEUE_CAPACITY: usize = 16;

/// Connects to localhost inside a network namespace, on a short-lived thread that enters it.
async fn connect_in_netns(netns: PathBuf, port: u16) -> std::io::Result<TcpStream> {
    let (sender, result) = oneshot::channel();
    let connect = move || {
        let namespace = std::fs::File::open(netns)?;
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        let address = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
        std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)
    };

    std::thread::Builder::new().name("port-forward".to_owned()).spawn(move || {
        let _ = sender.send(connect());
    })?;

    let stream = result.await.map_err(std::io::Error::other)??;
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

/// Connects from the node to the first of a pod's addresses that accepts.
async fn connect_to_pod_ip(addresses: &[IpAddr], port: u16) -> std::io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = addresses.iter().map(|ip| SocketAddr::new(*ip, port)).collect();
    tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(addresses.as_slice())).await?
}

/// Connects to localhost inside the pod, falling back to the pod IP for servers bound only to that. `pod_ip_only` skips
/// localhost.
async fn connect(pod: &PodStatus, host_ips: &[IpAddr], port: u16, pod_ip_only: bool) -> std::io::Result<TcpStream> {
    if pod_ip_only {
        let addresses = if pod.netns.is_some() { pod.addresses.as_slice() } else { host_ips };
        return connect_to_pod_ip(addresses, port).await;
    }

    let first = match &pod.netns {
        Some(netns) => connect_in_netns(netns.clone(), port).await,
        None => TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await,
    };

    match (first, pod.addresses.first()) {
        (Err(_), Some(ip)) => tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((*ip, port))).await?,
        (first, _) => first,
    }
}

fn is_running(pod: &PodStatus) -> bool {
    let running = |container: &ContainerStatus| matches!(container.phase, ContainerPhase::Running { .. });
    pod.ready && !pod.released && pod.containers.iter().any(running)
}

/// Handles one port-forward call, which carries one connection. `first` names the pod and the port.
pub(super) async fn forward(
    node: &AgentService,
    first: ForwardInput,
    inputs: Streaming<ForwardInput>,
) -> Result<Chunks, Status> {
    let uid = node.uid(first.pod)?;
    let port = u16::try_from(first.port).ok().filter(|port| *port != 0);
    let port = port.ok_or_else(|| Status::invalid_argument(format!("invalid port {}", first.port)))?;

    let pod = node.pods.pod(&uid).await.map_err(|error| to_status(&error))?;
    // The IP of a stopped pod may have been reassigned.
    if !is_running(&pod) {
        let PodSpec { namespace, name, .. } = &pod.spec;
        return Err(Status::unavailable(format!("pod {namespace}/{name}: no container is running")));
    }

    let stream = connect(&pod, &node.host_ips, port, first.pod_ip_only).await;
    let stream = stream.map_err(|error| {
        Status::unavailable(format!("pod {}/{}: port {port}: {error}", pod.spec.namespace, pod.spec.name))
    })?;

    Ok(Box::pin(relay(stream, first.data, inputs)))
}

fn relay(
    stream: TcpStream,
    first: Bytes,
    mut inputs: Streaming<ForwardInput>,
) -> impl Stream<Item = Result<Chunk, Status>> + Send {
    let (mut reader, mut writer) = stream.into_split();
    let (sink, chunks) = mpsc::channel(QUEUE_CAPACITY);

    let up = async move {
        writer.write_all(&first).await?;
        while let Ok(Some(input)) = inputs.message().await {
            writer.write_all(&input.data).await?;
        }
        writer.shutdown().await
    };

    let down = async move {
        loop {
            let mut buffer = vec![0; CHUNK_SIZE];
            let chunk = match reader.read(&mut buffer).await {
                Ok(0) => return,
                Ok(length) => {
                    buffer.truncate(length);
                    Ok(Chunk { data: buffer.into() })
                }
                Err(error) => Err(Status::unavailable(error.to_string())),
            };

            let last = chunk.is_err();
            if sink.send(chunk).await.is_err() || last {
                return;
            }
        }
    };

    spawn_in_span(async move {
        // The relay ends when the pod closes its side, so data sent after the client's half-close is still delivered.
        let up = tokio_util::task::AbortOnDropHandle::new(spawn_in_span(up));
        down.await;
        drop(up);
    });

    ReceiverStream::new(chunks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::{exited, running, sandbox};

    #[test]
    fn connects_only_to_running_pods() {
        assert!(is_running(&sandbox(vec![exited("a", 0, 0, 1, 0), running("b", 0, 0)])));
        assert!(!is_running(&sandbox(vec![exited("a", 0, 0, 1, 0)])));
        assert!(!is_running(&PodStatus { released: true, ..sandbox(vec![running("b", 0, 0)]) }));
    }

    #[tokio::test]
    async fn only_port_forward_reaches_a_listener_on_localhost() {
        let pod_ip = IpAddr::from([127, 0, 0, 2]);
        let on_localhost = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let on_pod_ip = tokio::net::TcpListener::bind((pod_ip, 0)).await.unwrap();
        let private = on_localhost.local_addr().unwrap();
        let public = on_pod_ip.local_addr().unwrap();

        let host_network = PodStatus { netns: None, addresses: Vec::new(), ..sandbox(Vec::new()) };
        let own_network = PodStatus { addresses: vec![pod_ip], ..sandbox(Vec::new()) };
        let reached = async |pod: &PodStatus, host_ips: &[IpAddr], port: u16, pod_ip_only: bool| {
            connect(pod, host_ips, port, pod_ip_only).await.and_then(|stream| stream.peer_addr()).ok()
        };

        assert_eq!(reached(&host_network, &[pod_ip], private.port(), false).await, Some(private));
        assert_ne!(reached(&host_network, &[pod_ip], private.port(), true).await, Some(private));
        assert_eq!(reached(&host_network, &[pod_ip], public.port(), true).await, Some(public));
        assert_eq!(reached(&own_network, &[], public.port(), true).await, Some(public));
    }
}

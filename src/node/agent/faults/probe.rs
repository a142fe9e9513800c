//! TCP and HTTP probes from a pod's network, which its faults and NetworkPolicies apply to.

use super::FaultError;
use nix::sched::{CloneFlags, setns};
use raftsman_api::faults::FaultResponse;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;

pub(super) async fn run(
    netns: PathBuf,
    address: SocketAddr,
    http_path: Option<String>,
    timeout: Duration,
) -> Result<FaultResponse, FaultError> {
    let socket = in_netns(netns, if address.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 }).await?;

    let start = Instant::now();
    let outcome = tokio::time::timeout(timeout, exchange(socket, address, http_path)).await;
    let mut response = FaultResponse { latency_ms: start.elapsed().as_millis() as u64, ..FaultResponse::default() };

    match outcome {
        Ok(Ok(status)) => response.status = status,
        Ok(Err(error)) => response.error = Some(format!("{address}: {error}")),
        Err(_) => response.error = Some(format!("{address}: timed out")),
    }
    Ok(response)
}

/// Runs `work` on a thread of its own, which ends with it, so that nothing else ever runs in the pod's network.
pub(super) async fn in_netns<T: Send + 'static>(
    netns: PathBuf,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let enter_and_work = move || {
        setns(std::fs::File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
        work()
    };

    let (sender, result) = oneshot::channel();
    std::thread::Builder::new().name("pod-probe".to_owned()).spawn(move || {
        let _ = sender.send(enter_and_work());
    })?;
    result.await.map_err(io::Error::other)?
}

async fn exchange(socket: TcpSocket, address: SocketAddr, http_path: Option<String>) -> io::Result<Option<u16>> {
    let mut stream = socket.connect(address).await?;
    let Some(path) = http_path else { return Ok(None) };

    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;

    let mut head = [0_u8; "HTTP/1.1 200".len()];
    stream.read_exact(&mut head).await?;
    let head = String::from_utf8_lossy(&head);
    let status = head.strip_prefix("HTTP/").and_then(|rest| rest.split_once(' ')?.1.parse::<u16>().ok());
    let status = status.ok_or_else(|| io::Error::other("the response is not HTTP"))?;

    tokio::io::copy(&mut stream.take(1 << 20), &mut tokio::io::sink()).await?;
    Ok(Some(status))
}

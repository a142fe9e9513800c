//! Picks the first master to try by staggered connection attempts. A dead machine does not refuse connections; it stays
//! silent for seconds.

use crate::connect::masters::Masters;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Uri;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Head start of each attempt before the next begins. Longer than a virtual IP takes to move, so that no request
/// reaches a master that is shutting down.
const STAGGER_DELAY: Duration = Duration::from_secs(1);
/// Final wait before all masters count as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

impl Masters {
    /// Returns the first master that accepts a connection, starting at `first`. Falls back to `first`.
    pub(super) async fn first_reachable(&self, first: usize) -> usize {
        let count = self.count();
        let mut attempts = FuturesUnordered::new();
        for index in (0..count).map(|step| (first + step) % count) {
            let Some(server) = self.uri(index) else { continue };
            attempts.push(async move { accepts_connections(&server).await.then_some(index) });
            if let Ok(Some(index)) = timeout(STAGGER_DELAY, first_success(&mut attempts)).await {
                return index;
            }
        }
        timeout(CONNECT_TIMEOUT, first_success(&mut attempts)).await.ok().flatten().unwrap_or(first)
    }
}

/// Waits for the next successful attempt. `None` once all have failed.
async fn first_success(attempts: &mut FuturesUnordered<impl Future<Output = Option<usize>>>) -> Option<usize> {
    while let Some(result) = attempts.next().await {
        if result.is_some() {
            return result;
        }
    }
    None
}

async fn accepts_connections(server: &Uri) -> bool {
    // An IPv6 address has brackets in a URL.
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = server.port_u16().unwrap_or(443);
    TcpStream::connect((host, port)).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::fake::{FakeCluster, FakeResponse};
    use std::net::SocketAddr;
    use tokio::net::{TcpListener, TcpSocket};

    /// Returns an address whose accept queue is full, so connections hang while the returned guard lives.
    async fn blackhole() -> (SocketAddr, impl Sized) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener: TcpListener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let waiting = TcpStream::connect(address).await.unwrap();
        (address, (listener, waiting))
    }

    #[tokio::test]
    async fn skips_unresponsive_master() {
        let fake = FakeCluster::new();
        let (gone, _guard) = blackhole().await;
        let second = fake.server(|_| FakeResponse::Json(200, "{}".to_owned())).await;
        let cluster = fake.cluster(&[gone, second.address]).await;
        // Without the race, the request would wait for the kernel's connect timeout.
        let first = timeout(CONNECT_TIMEOUT, cluster.masters().first_reachable(0)).await;
        assert_eq!(first, Ok(1));
        assert!(timeout(CONNECT_TIMEOUT, cluster.read("/version")).await.unwrap().is_ok());
        let requests = second.requests.lock().unwrap().iter().filter(|line| line.ends_with("/version")).count();
        assert_eq!(requests, 1);
    }

    #[tokio::test]
    async fn prefers_first_master_and_falls_back_to_it() {
        let fake = FakeCluster::new();
        let servers =
            [fake.server(|_| FakeResponse::Disconnect).await, fake.server(|_| FakeResponse::Disconnect).await];
        let addresses = servers.each_ref().map(|server| server.address);
        assert_eq!(fake.cluster(&addresses).await.masters().first_reachable(1).await, 1);
        drop(servers);
        // Yield so that the aborted server tasks finish.
        while TcpStream::connect(addresses[0]).await.is_ok() || TcpStream::connect(addresses[1]).await.is_ok() {
            tokio::task::yield_now().await;
        }
        assert_eq!(fake.cluster(&addresses).await.masters().first_reachable(1).await, 1);
    }
}

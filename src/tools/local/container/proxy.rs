//! A TCP proxy that fails over between its backends.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long a backend may stay silent before the next one is tried as well. A killed host sends no reset.
const FAILOVER_DELAY: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Avoids a busy loop while the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Dropping the proxy closes its listener. Established connections continue.
pub(super) struct TcpProxy {
    backends: watch::Sender<Vec<SocketAddr>>,
    accept_task: JoinHandle<()>,
}

impl TcpProxy {
    /// `backends` are in order of preference.
    pub(super) fn start(listener: TcpListener, backends: Vec<SocketAddr>) -> Self {
        let (backends, receiver) = watch::channel(backends);
        Self { backends, accept_task: tokio::spawn(accept(listener, receiver)) }
    }

    pub(super) fn set_backends(&self, backends: Vec<SocketAddr>) {
        self.backends.send_replace(backends);
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn accept(listener: TcpListener, backends: watch::Receiver<Vec<SocketAddr>>) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };

        // The client sees an error as a closed connection.
        let current_backends = backends.borrow().clone();
        tokio::spawn(relay(client, current_backends));
    }
}

async fn relay(client: TcpStream, backends: Vec<SocketAddr>) -> io::Result<()> {
    let backend = tokio::time::timeout(CONNECT_TIMEOUT, connect_to_any(backends)).await??;
    raftsman_util::relay::splice_tcp(client, backend).await.map(drop)
}

async fn connect_to_any(backends: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut untried = backends.into_iter();
    let mut attempts = FuturesUnordered::new();

    loop {
        if let Some(backend) = untried.next() {
            attempts.push(TcpStream::connect(backend));
        }

        match tokio::time::timeout(FAILOVER_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(None) => return Err(io::ErrorKind::ConnectionRefused.into()),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn skips_a_backend_that_refuses() {
        let not_listening = TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let down = not_listening.local_addr().unwrap();
        let up = listener.local_addr().unwrap();

        assert_eq!(connect_to_any(vec![down, up]).await.unwrap().peer_addr().unwrap(), up);
        assert!(connect_to_any(vec![down]).await.is_err());
    }
}

//! Forwards whole connections, for TLS and TCP routes.

use crate::serve::handler::choose_weighted;
use crate::serve::listeners::KEEPALIVE;
use crate::serve::retry::Attempts;
use crate::serve::routing::ActiveRoute;
use crate::serve::upstream::{Clock, Endpoint, Pool};
use raftsman_util::relay::{self, Resettable};
use socket2::SockRef;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Chooses a backend of the route. Returns `None` if the connection must be closed.
pub fn select(active: &ActiveRoute, client: Option<IpAddr>) -> Option<Arc<Pool>> {
    let route = &active.route;
    if route.denied
        || active.is_over_limit
        || route.policies.as_ref().is_some_and(|policies| !policies.admits_stream(client))
    {
        return None;
    }
    active.pool(choose_weighted(&route.backends)?.backend?).cloned()
}

/// Sends `received`, then copies in both directions until both sides have closed. If either breaks, the pod's connection is
/// reset, and so is the client's if it is armed.
pub async fn splice(client: Box<dyn Duplex>, received: Vec<u8>, pool: &Pool, clock: Clock) -> io::Result<()> {
    let mut pod = connect(pool, clock).await?;
    pod.write_all(&received).await?;
    drop(received);

    relay::splice(client, pod).await.map(drop)
}

async fn connect(pool: &Pool, clock: Clock) -> io::Result<Box<dyn Duplex>> {
    let mut attempts = Attempts::default();
    while let Some((endpoint, timeout)) = attempts.next(pool, clock).await {
        if let Ok(Ok(stream)) = tokio::time::timeout(timeout, dial(&endpoint)).await {
            endpoint.record_success();
            return Ok(stream);
        }
        endpoint.record_failure(clock);
        attempts.mark_failed(endpoint.address);
    }
    Err(io::Error::other("no endpoint of the Service accepted the connection"))
}

async fn dial(endpoint: &Endpoint) -> io::Result<Box<dyn Duplex>> {
    let stream = TcpStream::connect(endpoint.address).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;

    let stream = Resettable::armed(stream);
    let Some(tls) = &endpoint.tls else { return Ok(Box::new(stream)) };
    let (connector, name) = tls.prepare(endpoint.address, None)?;
    Ok(Box::new(connector.connect(name, stream).await?))
}

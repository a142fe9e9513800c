//! Listens on optional ports. A port that is in use is reported and tried again; it never stops the agent.

use crate::shared::Shared;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Per address. Further connections wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 256;

pub(super) type ConnectionHandler<'a> = &'a (dyn Fn(TcpStream) -> BoxFuture<'static, ()> + Send + Sync);

/// The port on the host's configured addresses and on loopback. Other interfaces may face the internet.
pub(super) fn host_addresses(shared: &Shared, port: u16) -> BTreeSet<SocketAddr> {
    let addresses = shared.config.addresses();
    addresses.iter().copied().chain([Ipv4Addr::LOCALHOST.into()]).map(|ip| SocketAddr::new(ip, port)).collect()
}

/// Serves the addresses until it is dropped, except those with port 0. `setting` is the field that configures them.
pub(super) async fn listen(
    shared: &Shared,
    setting: &str,
    addresses: BTreeSet<SocketAddr>,
    handler: ConnectionHandler<'_>,
) {
    let mut listeners = Vec::new();
    for address in addresses {
        if address.port() != 0 {
            listeners.push(accept(shared, setting, address, handler));
        }
    }
    join_all(listeners).await;
}

async fn accept(shared: &Shared, setting: &str, address: SocketAddr, handler: ConnectionHandler<'_>) {
    let listener = bind(shared, setting, address).await;
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                let _ = stream.set_nodelay(true);
                connections.spawn(handler(stream));
            }
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn bind(shared: &Shared, setting: &str, address: SocketAddr) -> TcpListener {
    let mut is_reported = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if !is_reported => {
                is_reported = true;
                tracing::warn!(%address, setting, %error, "failed to listen; retrying");
                let remedy = format!("stop the process that `ss -ltnp` shows, or change {setting}");
                shared.emit_node_warning("ListenFailed", format!("cannot listen on {address}: {error}; {remedy}"));
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}

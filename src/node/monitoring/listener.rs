//! Listens on optional ports. A port that is in use is reported and tried again; it never stops the agent.

use futures::future::{BoxFuture, join_all};
use raftsman_config::HostConfig;
use raftsman_util::connection_slots::Slots;
use raftsman_util::task::SpawnBoxed;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Delay after a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Per listening address. A further connection displaces one of the client that has the most.
const MAX_CONNECTIONS: usize = 256;

/// Emits Warning Events about the node.
pub trait NodeWarnings: Send + Sync {
    fn warn(&self, reason: &str, message: String);
}

pub(crate) type ConnectionHandler<'a> = &'a (dyn Fn(TcpStream, IpAddr) -> BoxFuture<'static, ()> + Send + Sync);

/// The port on the host's configured addresses and on loopback. Other interfaces may face the internet.
pub(crate) fn host_addresses(config: &HostConfig, port: u16) -> BTreeSet<SocketAddr> {
    let addresses = config.addresses();
    addresses.iter().copied().chain([Ipv4Addr::LOCALHOST.into()]).map(|ip| SocketAddr::new(ip, port)).collect()
}

/// Serves the addresses until it is dropped, except those with port 0. `setting` is the field that configures them.
pub(crate) async fn listen(
    warnings: &dyn NodeWarnings,
    setting: &str,
    addresses: BTreeSet<SocketAddr>,
    handler: ConnectionHandler<'_>,
) {
    let mut listeners = Vec::new();
    for address in addresses {
        if address.port() != 0 {
            listeners.push(accept(warnings, setting, address, handler));
        }
    }
    join_all(listeners).await;
}

async fn accept(warnings: &dyn NodeWarnings, setting: &str, address: SocketAddr, handler: ConnectionHandler<'_>) {
    serve(bind(warnings, setting, address).await, handler).await;
}

async fn serve(listener: TcpListener, handler: ConnectionHandler<'_>) {
    let slots = Slots::new(MAX_CONNECTIONS);
    let mut connections = JoinSet::new();

    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, peer)) => {
                let Some(slot) = slots.acquire(peer.ip()) else { continue };
                let _ = stream.set_nodelay(true);
                let serving = handler(stream, peer.ip());
                connections.spawn_boxed(async move { slot.evicted().run_until_cancelled(serving).await });
            }
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn bind(warnings: &dyn NodeWarnings, setting: &str, address: SocketAddr) -> TcpListener {
    let mut is_reported = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) if !is_reported => {
                is_reported = true;
                tracing::warn!(%address, setting, %error, "failed to listen; retrying");
                let remedy = match error.kind() {
                    ErrorKind::AddrInUse => format!("stop the process that `ss -ltnp` shows, or change {setting}"),
                    _ => format!("check the host's addresses and {setting}"),
                };
                warnings.warn("ListenFailed", format!("cannot listen on {address}: {error}; {remedy}"));
            }
            Err(_) => {}
        }

        tokio::time::sleep(BIND_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubelet_api::fakes::connect_from;
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn idle_connections_of_one_client_do_not_lock_out_another() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let greet = |mut stream: TcpStream, _: IpAddr| {
                async move {
                    stream.write_u8(1).await.unwrap();
                    let _ = stream.read_u8().await;
                }
                .boxed()
            };
            serve(listener, &greet).await;
        });

        let mut idle = Vec::new();
        for index in 0..=MAX_CONNECTIONS {
            let mut stream = connect_from([127, 0, 0, 2], address).await;
            assert_eq!(stream.read_u8().await.is_ok(), index < MAX_CONNECTIONS, "connection {index}");
            idle.push(stream);
        }

        assert_eq!(connect_from([127, 0, 0, 1], address).await.read_u8().await.unwrap(), 1);
        assert!(idle[MAX_CONNECTIONS - 1].read_u8().await.is_err(), "the newest idle connection is closed");
    }
}

//! Binds a master's ports.

use crate::MasterError;
use raftsman_config::HostConfig;
use raftsman_master_network::vip::{SynGate, VipListener};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The nodes of a failed master connect at once, and each dropped SYN costs one of them a second.
const PEER_PORT_BACKLOG: i32 = 4096;

pub struct Listeners {
    /// `None` if there is no virtual IP, or this host listens on all addresses.
    pub vip: Option<VipBinding>,
    pub peer: TcpListener,
    /// On the host's address and, if possible, on loopback.
    pub api: Vec<TcpListener>,
}

/// The API's port on the virtual IP.
pub struct VipBinding {
    pub address: SocketAddr,
    pub listener: Arc<VipListener>,
}

impl Listeners {
    pub async fn bind(config: &HostConfig) -> Result<Self, MasterError> {
        let api = bind_api(config).await?;
        let peer = bind_peer_port(config).await?;
        let vip = bind_vip(config)?;

        Ok(Self { vip, peer, api })
    }
}

async fn bind_api(config: &HostConfig) -> Result<Vec<TcpListener>, MasterError> {
    let mut listeners = vec![listen(config.address, config.ports.api).await?];

    // `kubernetes.default` from the host itself; another cluster's master may hold it.
    let loopback = listen(IpAddr::from([127, 0, 0, 1]), config.ports.api).await;
    if !config.address.is_unspecified() && !config.address.is_loopback() {
        listeners.extend(loopback.ok());
    }

    Ok(listeners)
}

async fn bind_peer_port(config: &HostConfig) -> Result<TcpListener, MasterError> {
    let listener = listen(config.address, config.ports.peer).await?;

    raftsman_sys::cap_tcp_rto(listener.as_fd());
    if let Err(error) = socket2::SockRef::from(&listener).listen(PEER_PORT_BACKLOG) {
        tracing::warn!(%error, "failed to enlarge the peer port's accept queue");
    }

    Ok(listener)
}

fn bind_vip(config: &HostConfig) -> Result<Option<VipBinding>, MasterError> {
    let Some(vip) = config.vip.filter(|_| !config.address.is_unspecified()) else {
        return Ok(None);
    };

    let address = SocketAddr::new(vip, config.ports.api);
    let gate = SynGate::listen(address).map_err(|source| MasterError::Listen { address, source })?;

    Ok(Some(VipBinding { address, listener: Arc::new(VipListener::new(gate)) }))
}

async fn listen(ip: IpAddr, port: u16) -> Result<TcpListener, MasterError> {
    let address = SocketAddr::new(ip, port);
    TcpListener::bind(address).await.map_err(|source| MasterError::Listen { address, source })
}

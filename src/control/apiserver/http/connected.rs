//! Tracks the clients connected to a server.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::sync::watch;

/// A watchable set of the connected clients' addresses.
#[derive(Debug, Clone, Default)]
pub struct ConnectedClients(watch::Sender<BTreeSet<SocketAddr>>);

/// Keeps a client in the set until dropped.
#[derive(Debug)]
pub struct ClientGuard {
    clients: ConnectedClients,
    peer: SocketAddr,
}

impl ConnectedClients {
    pub fn subscribe(&self) -> watch::Receiver<BTreeSet<SocketAddr>> {
        self.0.subscribe()
    }

    pub fn register(&self, peer: SocketAddr) -> ClientGuard {
        self.0.send_if_modified(|peers| peers.insert(peer));
        ClientGuard { clients: self.clone(), peer }
    }
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.clients.0.send_if_modified(|peers| peers.remove(&self.peer));
    }
}

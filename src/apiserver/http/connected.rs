//! Who is connected to a server.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::sync::watch;

/// The addresses of a server's clients, for whoever wants to follow them.
#[derive(Debug, Clone, Default)]
pub struct Clients(watch::Sender<BTreeSet<SocketAddr>>);

/// A client, until this is dropped.
#[derive(Debug)]
pub struct Connected {
    clients: Clients,
    peer: SocketAddr,
}

impl Clients {
    /// They, and each change.
    pub fn subscribe(&self) -> watch::Receiver<BTreeSet<SocketAddr>> {
        self.0.subscribe()
    }

    /// One has come.
    pub fn connected(&self, peer: SocketAddr) -> Connected {
        self.0.send_if_modified(|all| all.insert(peer));
        Connected { clients: self.clone(), peer }
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.clients.0.send_if_modified(|all| all.remove(&self.peer));
    }
}

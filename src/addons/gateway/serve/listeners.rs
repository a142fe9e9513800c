//! Listening sockets: those of the shared address, and those that open and close with the routing table.

use crate::plan::table::{ListenerId, ListenerProtocol};
use crate::serve::udp;
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Length of the listen queue.
const LISTEN_BACKLOG: i32 = 4096;
/// TCP keepalive detects peers that vanish in the middle of a request or response.
pub const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(15)).with_retries(4);

#[derive(Debug, Clone)]
pub struct Listener {
    pub id: ListenerId,
    pub protocol: ListenerProtocol,
    /// Closes the socket and its connections. `None` on the shared address.
    pub closed: Option<CancellationToken>,
}

#[derive(Debug)]
struct OpenListener {
    protocol: ListenerProtocol,
    address: SocketAddr,
    closed: CancellationToken,
}

/// Binds sockets and hands them to the workers.
#[derive(Debug, Default)]
pub struct Listeners {
    workers: Vec<mpsc::UnboundedSender<(Socket, Listener)>>,
    /// The local addresses of the shared listeners.
    shared: Vec<SocketAddr>,
    open: BTreeMap<ListenerId, OpenListener>,
    /// Why listeners of the current table are not open.
    pub errors: BTreeMap<ListenerId, String>,
}

impl Listeners {
    /// Returns the channel on which a new worker gets its sockets.
    pub fn add_worker(&mut self) -> mpsc::UnboundedReceiver<(Socket, Listener)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.workers.push(sender);
        receiver
    }

    /// Returns the bound address.
    pub fn open_shared(
        &mut self,
        port: u16,
        protocol: ListenerProtocol,
        address: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let address = self.listen(address, &Listener { id: port.into(), protocol, closed: None })?;
        self.shared.push(address);
        Ok(address)
    }

    pub fn close_unwanted(&mut self, wanted: &BTreeMap<ListenerId, ListenerProtocol>) {
        self.open.retain(|id, open| {
            let keep = wanted.get(id) == Some(&open.protocol);
            if !keep {
                open.closed.cancel();
            }
            keep
        });
    }

    /// A listener that cannot be opened is recorded in `errors`, and tried again with the next table.
    pub fn open_missing(&mut self, wanted: &BTreeMap<ListenerId, ListenerProtocol>) {
        let Some(ip) = self.shared.first().map(SocketAddr::ip) else { return };

        let before = std::mem::take(&mut self.errors);
        for (&id, &protocol) in wanted {
            if let Some(local_port) = id.local_port
                && !self.open.contains_key(&id)
                && let Err(error) = self.open_own(id, protocol, ip, local_port)
            {
                if !before.contains_key(&id) {
                    tracing::error!(port = id.port, local_port, %error, "failed to open a Gateway's listener");
                }
                self.errors.insert(id, format!("the proxy cannot listen on its local port {local_port}: {error}"));
            }
        }
    }

    /// The local address of an open listener of the table.
    #[cfg(test)]
    pub fn address(&self, id: ListenerId) -> Option<SocketAddr> {
        self.open.get(&id).map(|open| open.address)
    }

    fn open_own(&mut self, id: ListenerId, protocol: ListenerProtocol, ip: IpAddr, port: u16) -> io::Result<()> {
        // `SO_REUSEPORT` would let the bind succeed, and divert some of the other listener's clients.
        let mut bound = self.shared.iter().chain(self.open.values().map(|open| &open.address));
        if bound.any(|address| address.port() == port) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let closed = CancellationToken::new();
        let listener = Listener { id, protocol, closed: Some(closed.clone()) };
        let address = self.listen(SocketAddr::new(ip, port), &listener)?;
        self.open.insert(id, OpenListener { protocol, address, closed });
        Ok(())
    }

    fn listen(&self, mut address: SocketAddr, listener: &Listener) -> io::Result<SocketAddr> {
        if listener.protocol == ListenerProtocol::Udp {
            let socket = udp::bind(address)?;
            address = socket.local_addr()?;
            let index = usize::from(address.port()) % self.workers.len().max(1);
            if let Some(worker) = self.workers.get(index) {
                let _ = worker.send((socket.into(), listener.clone()));
            }
            return Ok(address);
        }

        let mut sockets = Vec::new();
        for _ in &self.workers {
            let socket = bind(address)?;
            // For port 0, the other workers reuse the port assigned to the first.
            address = socket.local_addr()?;
            sockets.push(socket);
        }

        for (worker, socket) in self.workers.iter().zip(sockets) {
            // This only fails during shutdown, and then closes the socket.
            let _ = worker.send((socket.into(), listener.clone()));
        }

        Ok(address)
    }
}

/// Binds with `SO_REUSEPORT`, so that each worker has its own socket and the kernel balances connections.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }

    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    // Accepted connections inherit this.
    socket.set_tcp_keepalive(&KEEPALIVE)?;

    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

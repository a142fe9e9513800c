//! Answers the node's questions on the resolver's sockets.

use crate::dns::exchange::{read_message, write_message};
use crate::dns::figures::Figures;
use crate::dns::outside::Outside;
use crate::dns::table::Table;
use crate::dns::wire::{self, Reply, Transport};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// TCP connections open at the same time, of all clients.
const MAX_CONNECTIONS: usize = 512;
/// How long a TCP client may be silent.
const IDLE: Duration = Duration::from_secs(10);

/// What is known of names.
pub struct Known {
    /// The cluster's.
    pub table: RwLock<Table>,
    /// The others'.
    pub outside: Arc<Outside>,
    /// How often it is asked for what.
    figures: Arc<Figures>,
}

impl Default for Known {
    fn default() -> Self {
        let figures = Arc::new(Figures::default());
        Self { table: RwLock::default(), outside: Arc::new(Outside::new(Arc::clone(&figures))), figures }
    }
}

impl Known {
    /// What can be said at once.
    fn reply(&self, packet: &[u8], transport: Transport, client: IpAddr) -> Reply {
        let reply = wire::handle(packet, &self.table.read(), transport);
        match reply {
            Reply::Ask(pending) => match self.outside.at_once(&pending.wanted, client) {
                Some(found) => Reply::Send(pending.finish(Some(found))),
                None => Reply::Ask(pending),
            },
            reply => reply,
        }
    }

    /// The whole answer, when upstream has said what it knows.
    async fn finish(&self, reply: Reply, client: IpAddr) -> Option<Vec<u8>> {
        match reply {
            Reply::Ignore => None,
            Reply::Send(bytes) => Some(bytes),
            Reply::Ask(pending) => {
                let found = self.outside.ask(&pending.wanted, client).await;
                Some(pending.finish(found))
            }
        }
    }

    fn count(&self, transport: Transport, answer: &[u8], begun: Instant) {
        self.figures.answered(transport, wire::asked_for(answer), wire::code(answer), begun.elapsed());
    }
}

/// Answers what comes by UDP.
pub async fn serve_udp(socket: Arc<UdpSocket>, known: Arc<Known>) {
    let mut buffer = vec![0; 65_536];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // An earlier answer's ICMP error, or no memory for a moment.
                tracing::debug!(%error, "DNS socket");
                tokio::task::yield_now().await;
                continue;
            }
        };
        let begun = Instant::now();
        match known.reply(&buffer[..length], Transport::Udp, client.ip()) {
            Reply::Ignore => {}
            Reply::Send(bytes) => {
                answer(&socket, &bytes, client).await;
                known.count(Transport::Udp, &bytes, begun);
            }
            waiting @ Reply::Ask(_) => {
                let (socket, known) = (Arc::clone(&socket), Arc::clone(&known));
                tokio::spawn(async move {
                    if let Some(bytes) = known.finish(waiting, client.ip()).await {
                        answer(&socket, &bytes, client).await;
                        known.count(Transport::Udp, &bytes, begun);
                    }
                });
            }
        }
    }
}

async fn answer(socket: &UdpSocket, bytes: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(bytes, client).await {
        tracing::debug!(%client, %error, "DNS answer");
    }
}

/// Answers clients that connect by TCP.
pub async fn serve_tcp(listener: TcpListener, known: Arc<Known>) {
    accept_connections(listener, known, MAX_CONNECTIONS).await;
}

/// Never stops accepting: the backlog is shared, so one client's connections would keep all others waiting there.
async fn accept_connections(listener: TcpListener, known: Arc<Known>, limit: usize) {
    let mut tasks = JoinSet::new();
    // Oldest first.
    let mut open: Vec<(IpAddr, AbortHandle)> = Vec::new();
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                while tasks.try_join_next().is_some() {}
                open.retain(|(_, task)| !task.is_finished());
                open.push((client.ip(), tasks.spawn(serve_stream(stream, client.ip(), Arc::clone(&known)))));
                if open.len() > limit {
                    evict(&mut open);
                }
            }
            Err(error) => {
                tracing::debug!(%error, "DNS listener");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Closes the oldest connection of the client that has the most.
fn evict(open: &mut Vec<(IpAddr, AbortHandle)>) {
    let mut counts: HashMap<IpAddr, usize> = HashMap::new();
    for (client, _) in open.iter() {
        *counts.entry(*client).or_default() += 1;
    }
    let most = counts.values().max();
    if let Some(index) = open.iter().position(|(client, _)| counts.get(client) == most) {
        let (client, task) = open.remove(index);
        tracing::debug!(%client, "too many DNS connections; closing the oldest of this client");
        task.abort();
    }
}

async fn serve_stream(mut stream: TcpStream, client: IpAddr, known: Arc<Known>) {
    loop {
        let Ok(Ok(packet)) = timeout(IDLE, read_message(&mut stream)).await else {
            return;
        };
        let begun = Instant::now();
        let reply = known.reply(&packet, Transport::Tcp, client);
        let Some(bytes) = known.finish(reply, client).await else {
            return;
        };
        known.count(Transport::Tcp, &bytes, begun);
        let Ok(Ok(())) = timeout(IDLE, write_message(&mut stream, &bytes)).await else {
            return;
        };
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use tokio::net::TcpSocket;

    async fn connect(client: [u8; 4], server: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((client, 0).into()).unwrap();
        socket.connect(server).await.unwrap()
    }

    /// A header without a question gets FORMERR.
    async fn is_served(stream: &mut TcpStream) -> bool {
        write_message(stream, &[0; 12]).await.is_ok() && read_message(stream).await.is_ok()
    }

    #[tokio::test]
    async fn a_client_with_many_connections_displaces_only_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        tokio::spawn(accept_connections(listener, Arc::default(), 4));
        let (modest, greedy) = ([127, 0, 0, 2], [127, 0, 0, 3]);
        let mut oldest = connect(modest, server).await;
        let mut held = Vec::new();
        for _ in 0..8 {
            let mut stream = connect(greedy, server).await;
            assert!(is_served(&mut stream).await);
            held.push(stream);
        }
        let mut newest = connect(modest, server).await;
        assert!(is_served(&mut newest).await && is_served(&mut oldest).await);
        assert!(!is_served(&mut held[0]).await, "the limit holds");
    }
}

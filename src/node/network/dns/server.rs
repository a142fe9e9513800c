//! UDP and TCP DNS servers.

use crate::dns::exchange::{read_message, write_message};
use crate::dns::forwarder::Forwarder;
use crate::dns::metrics::{Exchange, Metrics};
use crate::dns::table::Table;
use crate::dns::wire::{self, Reply, Transport};
use parking_lot::RwLock;
use raftsman_util::task::{self, SpawnBoxed};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// TCP connections open at the same time, of all clients.
const MAX_CONNECTIONS: usize = 512;
/// Idle timeout of a TCP client connection.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by the UDP and TCP servers.
pub struct ServerState {
    pub table: RwLock<Table>,
    pub forwarder: Arc<Forwarder>,
    metrics: Arc<Metrics>,
    /// For each pod of a tenant, the address under which the limits count that whole tenant.
    tenants: RwLock<HashMap<IpAddr, IpAddr>>,
    tenant_hasher: RandomState,
}

impl Default for ServerState {
    fn default() -> Self {
        let metrics = Arc::new(Metrics::default());
        Self {
            table: RwLock::default(),
            forwarder: Arc::new(Forwarder::new(Arc::clone(&metrics))),
            metrics,
            tenants: RwLock::default(),
            tenant_hasher: RandomState::new(),
        }
    }
}

impl ServerState {
    /// Makes all pods of a tenant count as one client, with an address in the reserved range `::/64`.
    pub fn set_tenants(&self, pods: &[(IpAddr, String)]) {
        let address = |tenant: &String| IpAddr::V6(Ipv6Addr::from_bits(self.tenant_hasher.hash_one(tenant).into()));

        self.forwarder.cache.lock().set_tenants(&pods.iter().map(|(_, tenant)| address(tenant)).collect());
        *self.tenants.write() = pods.iter().map(|(ip, tenant)| (*ip, address(tenant))).collect();
    }

    /// The client whose share a request from `source` uses.
    fn client_of(&self, source: SocketAddr) -> IpAddr {
        self.tenants.read().get(&source.ip()).copied().unwrap_or(source.ip())
    }

    /// Handles a query as far as possible without waiting for upstream.
    fn reply(&self, packet: &[u8], transport: Transport, client: IpAddr) -> Reply {
        let reply = wire::handle(packet, &self.table.read(), transport);
        match reply {
            Reply::Forward(pending) => match self.forwarder.cached(&pending.key, client) {
                Some(cached) => Reply::Send(pending.finish(Some(cached))),
                None => Reply::Forward(pending),
            },
            reply => reply,
        }
    }

    /// Completes the reply, waiting for upstream if necessary.
    async fn finish(&self, reply: Reply, client: IpAddr) -> Option<Vec<u8>> {
        match reply {
            Reply::Ignore => None,
            Reply::Send(bytes) => Some(bytes),
            Reply::Forward(pending) => {
                let response = self.forwarder.resolve(&pending.key, client).await;
                Some(pending.finish(response))
            }
        }
    }

    fn record_metrics(&self, transport: Transport, request_bytes: usize, response: &[u8], start: Instant) {
        self.metrics.record_response(Exchange {
            transport,
            record_type: wire::query_type(response),
            dnssec_ok: wire::is_dnssec_ok(response),
            rcode: wire::response_code(response),
            request_bytes,
            response_bytes: response.len(),
            elapsed: start.elapsed(),
        });
    }
}

/// Serves DNS over UDP.
pub async fn serve_udp(socket: Arc<UdpSocket>, state: Arc<ServerState>) {
    let mut buffer = vec![0; 65_536];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                // An ICMP error for an earlier response, or a transient lack of memory.
                tracing::debug!(%error, "failed to receive a DNS query");
                tokio::task::yield_now().await;
                continue;
            }
        };

        let start = Instant::now();
        match state.reply(&buffer[..length], Transport::Udp, state.client_of(client)) {
            Reply::Ignore => {}
            Reply::Send(bytes) => {
                send_response(&socket, &bytes, client).await;
                state.record_metrics(Transport::Udp, length, &bytes, start);
            }
            pending @ Reply::Forward(_) => {
                let socket = Arc::clone(&socket);
                let state = Arc::clone(&state);
                task::spawn(async move {
                    if let Some(bytes) = state.finish(pending, state.client_of(client)).await {
                        send_response(&socket, &bytes, client).await;
                        state.record_metrics(Transport::Udp, length, &bytes, start);
                    }
                });
            }
        }
    }
}

async fn send_response(socket: &UdpSocket, bytes: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(bytes, client).await {
        tracing::debug!(%client, %error, "failed to send a DNS response");
    }
}

/// Serves DNS over TCP.
pub async fn serve_tcp(listener: TcpListener, state: Arc<ServerState>) {
    accept_connections(listener, state, MAX_CONNECTIONS).await;
}

/// Never stops accepting: the backlog is shared, so one client's connections would keep all others waiting there.
async fn accept_connections(listener: TcpListener, state: Arc<ServerState>, limit: usize) {
    let mut tasks = JoinSet::new();
    // Oldest first.
    let mut open: Vec<(IpAddr, AbortHandle)> = Vec::new();

    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                while tasks.try_join_next().is_some() {}
                open.retain(|(_, task)| !task.is_finished());

                let client = state.client_of(client);
                open.push((client, tasks.spawn_boxed(serve_stream(stream, client, Arc::clone(&state)))));
                if open.len() > limit {
                    evict(&mut open);
                }
            }
            Err(error) => {
                tracing::debug!(%error, "failed to accept a DNS connection");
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
    let max_count = counts.values().max();
    if let Some(index) = open.iter().position(|(client, _)| counts.get(client) == max_count) {
        let (client, task) = open.remove(index);
        tracing::debug!(%client, "too many DNS connections; closing the oldest of this client");
        task.abort();
    }
}

async fn serve_stream(mut stream: TcpStream, client: IpAddr, state: Arc<ServerState>) {
    loop {
        let Ok(Ok(packet)) = timeout(TCP_IDLE_TIMEOUT, read_message(&mut stream)).await else {
            return;
        };

        let start = Instant::now();
        let reply = state.reply(&packet, Transport::Tcp, client);
        let Some(bytes) = state.finish(reply, client).await else {
            return;
        };
        state.record_metrics(Transport::Tcp, packet.len(), &bytes, start);

        let Ok(Ok(())) = timeout(TCP_IDLE_TIMEOUT, write_message(&mut stream, &bytes)).await else {
            return;
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
    use hickory_proto::rr::{DNSClass, Name, RecordType};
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
    async fn sizes_and_the_dnssec_ok_bit_are_counted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let state = Arc::new(ServerState::default());
        tokio::spawn(serve_tcp(listener, Arc::clone(&state)));
        let mut stream = connect([127, 0, 0, 1], server).await;

        let mut sent = 0;
        let mut received = 0;
        for dnssec_ok in [None, Some(false), Some(true)] {
            // This class is refused, so nothing is forwarded.
            let mut query = Query::query(Name::from_ascii("example.test.").unwrap(), RecordType::A);
            query.set_query_class(DNSClass::CH);
            let mut message = Message::new(1, MessageType::Query, OpCode::Query);
            message.add_query(query);
            if let Some(dnssec_ok) = dnssec_ok {
                let mut edns = Edns::new();
                edns.set_dnssec_ok(dnssec_ok);
                message.set_edns(edns);
            }

            let packet = message.to_vec().unwrap();
            write_message(&mut stream, &packet).await.unwrap();
            sent += packet.len();
            received += read_message(&mut stream).await.unwrap().len();
        }

        let text = state.metrics.render(0, 0);
        let value = |name: &str| -> f64 {
            text.lines().find(|line| line.starts_with(name)).unwrap().rsplit_once(' ').unwrap().1.parse().unwrap()
        };
        let names = ["do_requests_total", "request_size_bytes_sum", "response_size_bytes_sum"];
        assert_eq!(names.map(|name| value(&format!("coredns_dns_{name}")) as usize), [1, sent, received]);
    }

    #[tokio::test]
    async fn the_pods_of_a_tenant_count_as_one_client() {
        let pods = [3, 4, 5, 6].map(|last| [127_u8, 0, 0, last]);
        let state = Arc::new(ServerState::default());
        state.set_tenants(&pods.map(|ip| (IpAddr::from(ip), "team".to_owned())));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        tokio::spawn(accept_connections(listener, state, 3));

        let mut other = connect([127, 0, 0, 2], server).await;
        let mut held = Vec::new();
        for pod in pods {
            let mut stream = connect(pod, server).await;
            assert!(is_served(&mut stream).await);
            held.push(stream);
        }

        assert!(is_served(&mut other).await);
    }

    #[tokio::test]
    async fn a_client_with_many_connections_displaces_only_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        tokio::spawn(accept_connections(listener, Arc::default(), 4));

        let modest = [127, 0, 0, 2];
        let greedy = [127, 0, 0, 3];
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

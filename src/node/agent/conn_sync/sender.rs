//! The announcer's side: replicates its connections to a peer, and resets those to pods on unresponsive nodes.

use crate::network::pod_cidrs;
use crate::stream::{ConnectError, Identity, connect_channel};
use futures::StreamExt as _;
use ipnet::IpNet;
use parking_lot::RwLock;
use raftsman_api::load_balancer::ANNOUNCER_ANNOTATION;
use raftsman_api::nat::private_network;
use raftsman_network::interface::{ConnectionEvent, NetworkError, SharedAddresses, TcpConnection};
use raftsman_node_objects::cache::{ObjectCache, UnresponsiveNodes, internal_ips, ready_agent_address};
use raftsman_proto::v1::witness_client::WitnessClient;
use raftsman_proto::v1::{ConnectionChange, ConnectionChanges};
use raftsman_util::task::SpawnBoxed;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Used if there is no peer, or it lacks the service.
const NO_PEER_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_CHANGES_PER_MESSAGE: usize = 4096;
/// Messages queued for the peer; further changes wait in the kernel.
const QUEUE_CAPACITY: usize = 16;

/// Replication to a peer ended.
#[derive(Debug, thiserror::Error)]
enum ReplicationError {
    #[error(transparent)]
    Endpoint(#[from] tonic::transport::Error),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Connections(#[from] NetworkError),
    #[error(transparent)]
    Call(Box<tonic::Status>),
    #[error("connections changed faster than they could be replicated")]
    Overrun,
}

/// Runs on every node that may announce addresses.
#[derive(Clone)]
pub struct ConnSyncSender {
    pub node: String,
    /// The client certificate presented to the peer.
    pub identity: Identity,
    /// Provides the addresses of the other nodes.
    pub cache: Arc<RwLock<ObjectCache>>,
    /// Provides the tracked connections.
    pub addresses: Arc<dyn SharedAddresses>,
    /// The addresses that this node announces.
    pub announced: watch::Receiver<BTreeSet<IpAddr>>,
    /// Nodes whose hosts do not respond.
    pub unresponsive: watch::Receiver<UnresponsiveNodes>,
}

/// Returns the next ready node by name that could announce addresses itself, and can therefore reach their clients.
pub(super) fn choose_peer(cache: &ObjectCache, own_name: &str) -> Option<(String, SocketAddr)> {
    let after = cache.nodes().filter(|(name, _)| name.as_str() > own_name);
    let before = cache.nodes().filter(|(name, _)| name.as_str() < own_name);
    let network = cache.node(own_name).and_then(|own| private_network(own));
    let same_network = after.chain(before).filter(|(_, node)| private_network(node) == network);
    same_network.filter(|(name, _)| !cache.is_unresponsive(name)).find_map(|(name, node)| {
        node.metadata.annotations.as_ref()?.get(ANNOUNCER_ANNOTATION)?;
        Some((name.clone(), ready_agent_address(node)?))
    })
}

impl ConnSyncSender {
    /// Runs until the watch channels close.
    pub async fn run(self) {
        tokio::join!(self.replicate(), self.reset_unresponsive());
    }

    async fn replicate(&self) {
        let mut announced = self.announced.clone();
        loop {
            let own_addresses = Vec::from_iter(announced.borrow_and_update().iter().copied());
            let result = async { tokio::time::sleep(self.replicate_to_peer(&own_addresses).await).await };
            let changed = async { announced.wait_for(|own| !own.iter().eq(&own_addresses)).await.is_ok() };
            tokio::select! {
                () = result, if !own_addresses.is_empty() => {}
                is_open = changed => if !is_open { return },
            }
        }
    }

    /// Replicates to one peer for as long as that works. Returns the delay before the next attempt.
    async fn replicate_to_peer(&self, own_addresses: &[IpAddr]) -> Duration {
        let Some((name, address)) = choose_peer(&self.cache.read(), &self.node) else { return NO_PEER_RETRY_DELAY };
        let mut unresponsive = self.unresponsive.clone();
        let became_unresponsive =
            async { unresponsive.wait_for(|unresponsive| unresponsive.contains(&name)).await.is_ok() };
        tokio::select! {
            result = self.stream(own_addresses, address) => result.unwrap_or_else(|reason| {
                tracing::debug!(peer = name, reason = reason.to_string(), "failed to replicate connections to the peer");
                RETRY_DELAY
            }),
            true = became_unresponsive => Duration::ZERO,
        }
    }

    async fn stream(&self, own_addresses: &[IpAddr], address: SocketAddr) -> Result<Duration, ReplicationError> {
        let endpoint = self.identity.endpoint(&address.to_string())?;
        let mut client = WitnessClient::new(connect_channel(&endpoint).await?);
        let mut connections = self.addresses.connections(own_addresses).await?;

        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let send_changes = async {
            while let Some(events) = connections.next().await {
                for message in messages(&self.node, &events) {
                    // If the stream has closed, the RPC's result says why.
                    let _ = sender.send(message).await;
                }
            }
        };

        tokio::select! {
            result = client.follow(ReceiverStream::new(receiver)) => match result {
                Ok(_) => Ok(RETRY_DELAY),
                Err(status) => Err(ReplicationError::Call(Box::new(status))),
            },
            () = send_changes => Err(ReplicationError::Overrun),
        }
    }

    pub(super) async fn reset_unresponsive(&self) {
        let mut unresponsive = self.unresponsive.clone();
        let mut tickling = JoinSet::new();
        let mut previous = unresponsive.borrow_and_update().clone();

        while unresponsive.changed().await.is_ok() {
            let current = unresponsive.borrow_and_update().clone();
            let lost = self.pod_ranges(current.difference(&previous).filter(|name| **name != self.node));
            previous = current;

            let own_addresses = Vec::from_iter(self.announced.borrow().iter().copied());
            if own_addresses.is_empty() || lost.is_empty() {
                continue;
            }

            while tickling.try_join_next().is_some() {}
            let addresses = Arc::clone(&self.addresses);
            tickling.spawn_boxed(async move {
                let reset = async { addresses.tickle(addresses.flush_connections(&own_addresses, &lost).await?).await };
                if let Err(error) = reset.await {
                    tracing::warn!(%error, "failed to reset connections to an unresponsive node's pods; clients will wait for their own timeouts");
                }
            });
        }
    }

    /// Returns the pod CIDRs of these nodes, and their own IPs for `hostNetwork` pods.
    fn pod_ranges<'a>(&self, nodes: impl Iterator<Item = &'a String>) -> Vec<IpNet> {
        let cache = self.cache.read();
        let nodes = nodes.filter_map(|name| cache.node(name));
        nodes.flat_map(|node| pod_cidrs(node).into_iter().chain(internal_ips(node).map(IpNet::from))).collect()
    }
}

pub(super) fn messages(node: &str, events: &[ConnectionEvent]) -> Vec<ConnectionChanges> {
    let change = |events: &ConnectionEvent| {
        let (ConnectionEvent::Established(connection) | ConnectionEvent::Closed(connection)) = events;
        let TcpConnection { client, server } = connection;
        let ended = matches!(events, ConnectionEvent::Closed(_));
        ConnectionChange { client: client.to_string(), server: server.to_string(), ended }
    };
    let message = |chunk: &[ConnectionEvent]| ConnectionChanges {
        node: node.to_owned(),
        changes: chunk.iter().map(change).collect(),
    };
    events.chunks(MAX_CHANGES_PER_MESSAGE).map(message).collect()
}

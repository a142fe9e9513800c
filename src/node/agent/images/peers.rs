//! Peer-to-peer image distribution: fetches blobs from other nodes before falling back to a registry.

use super::rendezvous::{Rendezvous, rank_nodes};
use crate::stream::{Identity, connect_channel};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use parking_lot::{Mutex, RwLock};
use raftsman_api::nat::{can_dial, private_network};
use raftsman_node_objects::cache::{ObjectCache, ready_agent_address};
use raftsman_proto::v1::layers_client::LayersClient;
use raftsman_proto::v1::{ContentRequest, MeetRequest};
use raftsman_runtime::interface::{BlobStream, ImagePeers, RuntimeError};
use rand::seq::SliceRandom as _;
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

/// A peer that does not respond within this time is skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A transfer that stalls for this long is abandoned.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an unresponsive peer is skipped.
const UNRESPONSIVE_BACKOFF_PERIOD: Duration = Duration::from_secs(60);
/// Peers to try among those that have the image, and again among those that are downloading it.
const MAX_ATTEMPTS: usize = 3;

/// Fetches blobs from the other nodes in the object cache.
pub struct NodePeers {
    identity: Identity,
    node_name: String,
    cache: Arc<RwLock<ObjectCache>>,
    /// The rendezvous table that this node serves.
    rendezvous: Arc<Mutex<Rendezvous>>,
    channels: Mutex<HashMap<SocketAddr, Channel>>,
    /// When each unresponsive peer last failed.
    unresponsive: Mutex<HashMap<SocketAddr, Instant>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Peer {
    name: String,
    address: SocketAddr,
    /// The peer lists the image in its Node status.
    has_image: bool,
}

/// Returns the other Ready nodes.
fn ready_peers<'a>(
    nodes: impl Iterator<Item = (&'a String, &'a Arc<Node>)>,
    node_name: &str,
    image: &str,
) -> Vec<Peer> {
    let peer = |(name, node): (&String, &Arc<Node>)| {
        let address = ready_agent_address(node).filter(|_| name != node_name)?;
        let images = node.status.iter().flat_map(|status| status.images.iter().flatten());
        let has_image = images.flat_map(|image| image.names.iter().flatten()).any(|name| name == image);
        Some(Peer { name: name.clone(), address, has_image })
    };
    nodes.filter_map(peer).collect()
}

impl NodePeers {
    pub fn new(
        identity: Identity,
        node_name: String,
        cache: Arc<RwLock<ObjectCache>>,
        rendezvous: Arc<Mutex<Rendezvous>>,
    ) -> Self {
        Self { identity, node_name, cache, rendezvous, channels: Mutex::default(), unresponsive: Mutex::default() }
    }

    async fn client(&self, address: SocketAddr) -> Option<LayersClient<Channel>> {
        let cached = self.channels.lock().get(&address).cloned();
        if let Some(channel) = cached {
            return Some(LayersClient::new(channel));
        }
        let channel = connect_channel(&self.identity.endpoint(&address.to_string()).ok()?).await.ok()?;
        self.channels.lock().insert(address, channel.clone());
        Some(LayersClient::new(channel))
    }

    async fn fetch_from(&self, peer: &Peer, digest: &str, from: u64) -> Option<BlobStream> {
        let request = ContentRequest { digest: digest.to_owned(), from };
        let response =
            timeout(REQUEST_TIMEOUT, async { Some(self.client(peer.address).await?.content(request).await) }).await;
        let response = match response {
            Ok(Some(Ok(response))) => response,
            Ok(Some(Err(status))) if status.code() == Code::NotFound => return None,
            _ => {
                self.mark_unresponsive(peer);
                return None;
            }
        };

        tracing::debug!(digest, from, node = peer.name, "fetching blob from peer");
        let chunks = tokio_stream::StreamExt::timeout(response.into_inner(), READ_TIMEOUT);
        let chunks = chunks.map(|item| match item {
            Ok(Ok(chunk)) => Ok(chunk.data),
            Ok(Err(status)) => Err(RuntimeError::Transient(status.message().to_owned())),
            Err(_) => Err(RuntimeError::Transient(format!("no data received for {READ_TIMEOUT:?}"))),
        });
        Some(chunks.boxed())
    }

    /// Registers with the node that tracks the blob's downloads, and returns the nodes that registered earlier. All nodes
    /// rank the candidates by the digest, so they choose the same one; the second is a fallback.
    async fn join_rendezvous(&self, digest: &str, peers: &[Peer]) -> Vec<String> {
        let names = peers.iter().map(|peer| peer.name.as_str()).chain([self.node_name.as_str()]);
        for candidate in rank_nodes(digest, names).into_iter().take(2) {
            let Some(peer) = peers.iter().find(|peer| peer.name == candidate) else {
                // The candidate is this node.
                return self.rendezvous.lock().join(digest, &self.node_name, Instant::now());
            };

            let request = MeetRequest { digest: digest.to_owned(), node: self.node_name.clone() };
            let response =
                timeout(REQUEST_TIMEOUT, async { self.client(peer.address).await?.meet(request).await.ok() }).await;
            if let Ok(Some(response)) = response {
                return response.into_inner().nodes;
            }

            self.mark_unresponsive(peer);
        }

        Vec::new()
    }

    /// Also drops the channel, since the address may belong to another machine next time.
    fn mark_unresponsive(&self, peer: &Peer) {
        self.channels.lock().remove(&peer.address);
        self.unresponsive.lock().insert(peer.address, Instant::now());
    }

    fn available_peers(&self, image: &str) -> Vec<Peer> {
        let mut peers = {
            let cache = self.cache.read();
            let network = cache.node(&self.node_name).and_then(|own| private_network(own));
            ready_peers(
                cache.nodes().filter(|(_, node)| can_dial(network, private_network(node))),
                &self.node_name,
                image,
            )
        };

        // No request would ever fail on the channel of a node that is gone.
        let addresses: HashSet<SocketAddr> = peers.iter().map(|peer| peer.address).collect();
        self.channels.lock().retain(|address, _| addresses.contains(address));

        let mut unresponsive = self.unresponsive.lock();
        unresponsive.retain(|_, since| since.elapsed() < UNRESPONSIVE_BACKOFF_PERIOD);
        peers.retain(|peer| !unresponsive.contains_key(&peer.address));
        peers
    }
}

#[async_trait::async_trait]
impl ImagePeers for NodePeers {
    async fn fetch_blob(&self, image: &str, digest: &str, from: u64) -> Option<BlobStream> {
        let peers = self.available_peers(image);
        if peers.is_empty() {
            return None;
        }

        let mut holders: Vec<&Peer> = peers.iter().filter(|peer| peer.has_image).collect();
        holders.shuffle(&mut rand::rng());
        for peer in holders.into_iter().take(MAX_ATTEMPTS) {
            if let Some(content) = self.fetch_from(peer, digest, from).await {
                return Some(content);
            }
        }

        let earlier = self.join_rendezvous(digest, &peers).await;
        let mut downloading: Vec<&Peer> =
            peers.iter().filter(|peer| !peer.has_image && earlier.contains(&peer.name)).collect();
        // Spread the load: a peer can serve a blob while it is still downloading it.
        downloading.shuffle(&mut rand::rng());
        for peer in downloading.into_iter().take(MAX_ATTEMPTS) {
            if let Some(content) = self.fetch_from(peer, digest, from).await {
                return Some(content);
            }
        }

        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_other_ready_nodes_are_peers() {
        let node = |ready: &str, images: &[&str]| {
            let node = json!({ "metadata": {}, "status": {
                "addresses": [{ "type": "Hostname", "address": "x" }, { "type": "InternalIP", "address": "10.0.0.2" }],
                "conditions": [{ "type": "Ready", "status": ready }],
                "daemonEndpoints": { "kubeletEndpoint": { "Port": 6445 } }, "images": [{ "names": images }] } });
            Arc::new(serde_json::from_value::<Node>(node).unwrap())
        };

        let nodes = [
            ("n1", "True", vec!["a:1"]),
            ("n2", "True", vec!["b:1", "a:1"]),
            ("n3", "False", vec![]),
            ("n4", "True", vec![]),
        ];
        let nodes: HashMap<String, Arc<Node>> =
            nodes.iter().map(|(name, ready, images)| ((*name).to_owned(), node(ready, images))).collect();

        let mut peers = ready_peers(nodes.iter(), "n1", "a:1");
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        let address = "10.0.0.2:6445".parse().unwrap();
        let peer = |name: &str, has_image| Peer { name: name.to_owned(), address, has_image };
        assert_eq!(peers, [peer("n2", true), peer("n4", false)]);
    }
}

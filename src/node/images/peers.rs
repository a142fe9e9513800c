//! Other nodes, asked for content before a registry is.

use super::meeting::{Meeting, places};
use crate::stream::{Identity, reach};
use crate::world::{World, ready_agent};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use parking_lot::{Mutex, RwLock};
use raftsman_proto::v1::layers_client::LayersClient;
use raftsman_proto::v1::{ContentRequest, MeetRequest};
use raftsman_runtime::border::{Content, Peers, RuntimeError};
use rand::seq::SliceRandom as _;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

/// A node that does not answer so soon is passed over.
const PATIENCE: Duration = Duration::from_secs(5);
/// A node from which nothing more comes for so long is left.
const SILENCE: Duration = Duration::from_secs(15);
/// A node that did not answer is left alone for so long.
const LEFT_ALONE: Duration = Duration::from_secs(60);
/// So many are asked of those that have the image, and of those that are getting it.
const TRIES: usize = 3;

/// The others, as the masters told of them.
pub struct NodePeers {
    identity: Identity,
    /// This node's name.
    own: String,
    world: Arc<RwLock<World>>,
    /// Who asks here.
    meeting: Arc<Mutex<Meeting>>,
    channels: Mutex<HashMap<SocketAddr, Channel>>,
    /// When nodes did not answer.
    silent: Mutex<HashMap<SocketAddr, Instant>>,
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Other {
    name: String,
    address: SocketAddr,
    /// It has said that it has the image.
    has: bool,
}

/// Nodes that are ready, and whether they have the image.
fn others<'a>(nodes: impl Iterator<Item = (&'a String, &'a Arc<Node>)>, own: &str, image: &str) -> Vec<Other> {
    let other = |(name, node): (&String, &Arc<Node>)| {
        let address = ready_agent(node).filter(|_| name != own)?;
        let images = node.status.iter().flat_map(|status| status.images.iter().flatten());
        let has = images.flat_map(|image| image.names.iter().flatten()).any(|name| name == image);
        Some(Other { name: name.clone(), address, has })
    };
    nodes.filter_map(other).collect()
}

impl NodePeers {
    /// Of this node; `meeting` is where the others ask.
    pub fn new(identity: Identity, own: String, world: Arc<RwLock<World>>, meeting: Arc<Mutex<Meeting>>) -> Self {
        Self { identity, own, world, meeting, channels: Mutex::default(), silent: Mutex::default() }
    }

    async fn client(&self, address: SocketAddr) -> Option<LayersClient<Channel>> {
        let known = self.channels.lock().get(&address).cloned();
        if let Some(channel) = known {
            return Some(LayersClient::new(channel));
        }
        let channel = reach(&self.identity.channel(&address.to_string()).ok()?).await.ok()?;
        self.channels.lock().insert(address, channel.clone());
        Some(LayersClient::new(channel))
    }

    async fn ask(&self, other: &Other, digest: &str, from: u64) -> Option<Content> {
        let request = ContentRequest { digest: digest.to_owned(), from };
        let answer = timeout(PATIENCE, async { Some(self.client(other.address).await?.content(request).await) }).await;
        let answer = match answer {
            Ok(Some(Ok(answer))) => answer,
            Ok(Some(Err(status))) if status.code() == Code::NotFound => return None,
            _ => {
                self.leave(other);
                return None;
            }
        };
        tracing::debug!(digest, from, node = other.name, "content comes from another node");
        let pieces = tokio_stream::StreamExt::timeout(answer.into_inner(), SILENCE);
        let pieces = pieces.map(|piece| match piece {
            Ok(Ok(chunk)) => Ok(chunk.data),
            Ok(Err(status)) => Err(RuntimeError::Transient(status.message().to_owned())),
            Err(_) => Err(RuntimeError::Transient(format!("nothing came for {SILENCE:?}"))),
        });
        Some(pieces.boxed())
    }

    /// Names of the nodes that wanted the same before this one.
    async fn meet(&self, digest: &str, others: &[Other]) -> Vec<String> {
        let names = others.iter().map(|other| other.name.as_str()).chain([self.own.as_str()]);
        for place in places(digest, names).into_iter().take(2) {
            let Some(other) = others.iter().find(|other| other.name == place) else {
                return self.meeting.lock().join(digest, &self.own, Instant::now());
            };
            let request = MeetRequest { digest: digest.to_owned(), node: self.own.clone() };
            let answer = timeout(PATIENCE, async { self.client(other.address).await?.meet(request).await.ok() }).await;
            if let Ok(Some(answer)) = answer {
                return answer.into_inner().nodes;
            }
            self.leave(other);
        }
        Vec::new()
    }

    /// It did not answer. Next time it may be another machine.
    fn leave(&self, other: &Other) {
        self.channels.lock().remove(&other.address);
        self.silent.lock().insert(other.address, Instant::now());
    }

    /// The nodes that may be asked.
    fn others(&self, image: &str) -> Vec<Other> {
        let mut others = others(self.world.read().nodes(), &self.own, image);
        let mut silent = self.silent.lock();
        silent.retain(|_, since| since.elapsed() < LEFT_ALONE);
        others.retain(|other| !silent.contains_key(&other.address));
        others
    }
}

#[async_trait::async_trait]
impl Peers for NodePeers {
    async fn content(&self, image: &str, digest: &str, from: u64) -> Option<Content> {
        let others = self.others(image);
        if others.is_empty() {
            return None;
        }
        let mut holders: Vec<&Other> = others.iter().filter(|other| other.has).collect();
        holders.shuffle(&mut rand::rng());
        for other in holders.into_iter().take(TRIES) {
            if let Some(content) = self.ask(other, digest, from).await {
                return Some(content);
            }
        }
        let before = self.meet(digest, &others).await;
        let mut getting: Vec<&Other> =
            others.iter().filter(|other| !other.has && before.contains(&other.name)).collect();
        // Not all of them from the first one: what one is getting it already gives.
        getting.shuffle(&mut rand::rng());
        for other in getting.into_iter().take(TRIES) {
            if let Some(content) = self.ask(other, digest, from).await {
                return Some(content);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use serde_json::json;

    #[test]
    fn nodes_that_are_ready_are_asked() {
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
        let mut found = others(nodes.iter(), "n1", "a:1");
        found.sort_by(|a, b| a.name.cmp(&b.name));
        let address = "10.0.0.2:6445".parse().unwrap();
        let other = |name: &str, has| Other { name: name.to_owned(), address, has };
        assert_eq!(found, [other("n2", true), other("n4", false)]);
    }
}

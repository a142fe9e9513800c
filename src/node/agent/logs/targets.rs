//! The masters that a node may copy its logs to.

use crate::stream::{Identity, connect_channel};
use k8s_openapi::api::core::v1::Node;
use parking_lot::RwLock;
use raftsman_logs::replicate::{ConnectError, CopyTargets, Target, ZONE_LABEL};
use raftsman_node_objects::cache::{ObjectCache, internal_ips};
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::transport::Channel;

pub struct MasterTargets {
    pub node: String,
    /// The peer address of this host's own master, where a copy would not survive the host.
    pub own_master: Option<SocketAddr>,
    pub identity: Identity,
    pub masters: Arc<RwLock<Vec<String>>>,
    pub members: Arc<RwLock<Vec<String>>>,
    pub cache: Arc<RwLock<ObjectCache>>,
}

fn zone(node: &Node) -> Option<&String> {
    node.metadata.labels.as_ref()?.get(ZONE_LABEL)
}

#[async_trait::async_trait]
impl CopyTargets for MasterTargets {
    fn list(&self) -> Vec<Target> {
        let mut masters = self.masters.read().clone();
        masters.retain(|address| self.own_master.is_none_or(|own| address.parse() != Ok(own)));

        let cache = self.cache.read();
        let own_zone = cache.node(&self.node).and_then(|node| zone(node));
        // Only a master that is also a node has a zone.
        let neighbors = cache.nodes().filter(|(_, node)| own_zone.is_some() && zone(node) == own_zone);
        let near: Vec<_> = neighbors.flat_map(|(_, node)| internal_ips(node)).collect();
        let is_near = |address: &str| address.parse::<SocketAddr>().is_ok_and(|address| near.contains(&address.ip()));
        masters.into_iter().map(|address| Target { is_in_same_zone: is_near(&address), address }).collect()
    }

    fn may_be_removed(&self, address: &str) -> bool {
        let members = self.members.read();

        !members.is_empty() && members.iter().all(|member| member != address)
    }

    async fn connect(&self, address: &str) -> Result<Channel, ConnectError> {
        let endpoint = self.identity.endpoint(address)?;

        Ok(connect_channel(&endpoint).await?)
    }
}

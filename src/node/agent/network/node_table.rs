//! What the network reads of each Node, so that another node's change costs only that node.
//!
//! Most changes of a Node, such as a pulled image or a taint, alter none of it. The cache runs ahead of its
//! notifications, so everything that is derived from all Nodes must read this table: a Node may change and change back
//! between two notifications.

use super::nodes::peer;
use crate::host_addresses;
use k8s_openapi::api::core::v1::Node;
use raftsman_api::nat::private_network;
use raftsman_network::interface::PeerNode;
use raftsman_node_objects::cache::{ObjectCache, internal_ips};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NodeTable {
    own: String,
    /// This node's private network, if it is behind NAT.
    own_network: Option<String>,
    entries: BTreeMap<String, Entry>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Entry {
    peer: Option<PeerNode>,
    internal_ips: BTreeSet<IpAddr>,
    reported_ips: BTreeSet<IpAddr>,
}

/// What a Node's change has altered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Altered {
    pub peers: bool,
    pub addresses: bool,
}

impl NodeTable {
    pub fn new(cache: &ObjectCache, own: &str) -> Self {
        let own_network = network_of(cache, own).map(str::to_owned);
        let mut table = Self { own: own.to_owned(), own_network, entries: BTreeMap::new() };

        table.entries = cache.nodes().map(|(name, node)| (name.clone(), table.entry(name, node))).collect();
        table
    }

    /// Whether a new table must be built. This node's private network is all that other nodes' entries read of it.
    pub fn is_outdated(&self, cache: &ObjectCache) -> bool {
        network_of(cache, &self.own) != self.own_network.as_deref()
    }

    /// Reads one node again.
    pub fn update(&mut self, cache: &ObjectCache, name: &str) -> Altered {
        let old = self.entries.remove(name).unwrap_or_default();
        let new = cache.node(name).map(|node| self.entry(name, node));

        let absent = Entry::default();
        let current = new.as_ref().unwrap_or(&absent);
        let altered = Altered {
            peers: old.peer != current.peer,
            addresses: old.internal_ips != current.internal_ips || old.reported_ips != current.reported_ips,
        };

        self.entries.extend(new.map(|entry| (name.to_owned(), entry)));
        altered
    }

    /// The other nodes that have an address and a pod CIDR.
    pub fn peers(&self) -> Vec<PeerNode> {
        self.entries.values().filter_map(|entry| entry.peer.clone()).collect()
    }

    /// These nodes as peers; `None` for one that is none.
    pub fn peers_named(&self, names: BTreeSet<String>) -> BTreeMap<String, Option<PeerNode>> {
        names.into_iter().map(|name| (name.clone(), self.peer(&name).cloned())).collect()
    }

    /// The nodes that differ as peers between two tables.
    pub fn differing_peers<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = String> {
        self.entries.keys().chain(other.entries.keys()).filter(|name| self.peer(name) != other.peer(name)).cloned()
    }

    fn peer(&self, name: &str) -> Option<&PeerNode> {
        self.entries.get(name)?.peer.as_ref()
    }

    pub fn internal_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.entries.values().flat_map(|entry| &entry.internal_ips).copied()
    }

    /// See [`host_addresses::reported`].
    pub fn reported_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.entries.values().flat_map(|entry| &entry.reported_ips).copied()
    }

    fn entry(&self, name: &str, node: &Node) -> Entry {
        Entry {
            peer: peer(name, node, self.own_network.as_deref()).filter(|_| name != self.own),
            internal_ips: internal_ips(node).collect(),
            reported_ips: host_addresses::reported(node),
        }
    }
}

fn network_of<'a>(cache: &'a ObjectCache, name: &str) -> Option<&'a str> {
    private_network(cache.node(name)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::backend::HOST_ADDRESSES_ANNOTATION;
    use raftsman_api::nat::PRIVATE_NETWORK_LABEL;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{Value, json};

    /// Most of its fields have their usual value, so that two versions often differ in only one.
    fn random_node(rng: &mut StdRng) -> Value {
        let mut choose = |usual: &'static str, other: &'static str| if rng.random_bool(0.8) { usual } else { other };

        json!({
            "metadata": {
                "labels": { PRIVATE_NETWORK_LABEL: choose("", "office") },
                "annotations": { HOST_ADDRESSES_ANNOTATION: choose("192.0.2.1", "192.0.2.2") },
            },
            "spec": { "podCIDR": choose("10.244.1.0/24", "10.244.2.0/24") },
            "status": {
                "addresses": [{ "type": choose("InternalIP", "ExternalIP"), "address": choose("10.89.0.11", "10.89.0.12") }],
                "images": [{ "names": [choose("web:1", "web:2")] }],
            },
        })
    }

    fn addresses(table: &NodeTable) -> (BTreeSet<IpAddr>, BTreeSet<IpAddr>) {
        (table.internal_ips().collect(), table.reported_ips().collect())
    }

    fn apply(peers: &mut Vec<PeerNode>, changed: BTreeMap<String, Option<PeerNode>>) {
        peers.retain(|peer| !changed.contains_key(&peer.name));
        peers.extend(changed.into_values().flatten());
        peers.sort();
    }

    /// Notifications arrive late, and the results are taken again only when the table says so.
    #[test]
    fn following_changes_gives_the_results_of_a_rebuild() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut cache = ObjectCache::default();
            let mut table = NodeTable::new(&cache, "n0");
            let mut applied_peers = table.peers();
            let mut applied_addresses = addresses(&table);
            let mut pending = Vec::new();

            for step in 0..200 {
                let name = (String::new(), format!("n{}", rng.random_range(0..4)));
                if rng.random_bool(0.1) {
                    cache.delete("nodes", &name);
                } else {
                    cache.put("nodes", &name, random_node(&mut rng).to_string().as_bytes()).unwrap();
                }
                pending.push(name.1);

                if table.is_outdated(&cache) || rng.random_bool(0.1) {
                    let rebuilt = NodeTable::new(&cache, "n0");
                    apply(&mut applied_peers, rebuilt.peers_named(table.differing_peers(&rebuilt).collect()));
                    applied_addresses = addresses(&rebuilt);
                    table = rebuilt;
                }

                let delivered = rng.random_range(0..=pending.len());
                for name in pending.drain(..delivered) {
                    let altered = table.update(&cache, &name);
                    if altered.peers {
                        apply(&mut applied_peers, table.peers_named([name].into()));
                    }
                    if altered.addresses {
                        applied_addresses = addresses(&table);
                    }
                }

                if pending.is_empty() {
                    let rebuilt = NodeTable::new(&cache, "n0");
                    assert_eq!(table, rebuilt, "seed {seed}, step {step}");
                    assert_eq!(applied_peers, rebuilt.peers(), "seed {seed}, step {step}");
                    assert_eq!(applied_addresses, addresses(&rebuilt), "seed {seed}, step {step}");
                }
            }
        }
    }

    #[test]
    fn images_taints_and_labels_alter_nothing() {
        let name = (String::new(), "n1".to_owned());
        let mut node = json!({
            "spec": { "podCIDR": "10.244.1.0/24" },
            "status": { "addresses": [{ "type": "InternalIP", "address": "10.89.0.11" }] },
        });
        let mut cache = ObjectCache::default();
        cache.put("nodes", &name, node.to_string().as_bytes()).unwrap();
        let mut table = NodeTable::new(&cache, "n0");

        node["metadata"] = json!({ "labels": { "rack": "7" } });
        node["spec"]["taints"] = json!([{ "key": "busy", "effect": "NoSchedule" }]);
        node["status"]["images"] = json!([{ "names": ["web:1"] }]);
        cache.put("nodes", &name, node.to_string().as_bytes()).unwrap();

        assert_eq!(table.update(&cache, "n1"), Altered::default());
    }

    #[test]
    fn only_its_own_private_network_outdates_the_table() {
        let mut cache = ObjectCache::default();
        let table = NodeTable::new(&cache, "n0");

        for (name, label, expected) in
            [("n1", PRIVATE_NETWORK_LABEL, false), ("n0", "rack", false), ("n0", PRIVATE_NETWORK_LABEL, true)]
        {
            let node = json!({ "metadata": { "labels": { label: "office" } } });
            cache.put("nodes", &(String::new(), name.to_owned()), node.to_string().as_bytes()).unwrap();
            assert_eq!(table.is_outdated(&cache), expected, "{name} {label}");
        }
    }
}

//! Chooses nodes for new copies.

use crate::NodeSummary;
use raftsman_api::replicated::{Demand, NodeStorage};
use raftsman_reconciler::objects::{self, NODES};
use raftsman_state::{Key, Object, View};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The cluster's nodes. Most plans read only those of their volume.
pub(super) trait Nodes {
    fn node(&self, name: &str) -> Option<NodeFacts<'_>>;

    /// In the order of their names. Only for creating a volume or a copy.
    fn all(&self) -> Box<dyn Iterator<Item = (&str, NodeFacts<'_>)> + '_>;

    fn has_node(&self, name: &str) -> bool {
        self.node(name).is_some()
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct NodeFacts<'a> {
    pub is_ready: bool,
    /// It is neither cordoned nor under pressure.
    pub is_settled: bool,
    pub is_behind_nat: bool,
    pub zone: Option<&'a str>,
    pub storage: Option<&'a NodeStorage>,
}

impl Nodes for View {
    fn node(&self, name: &str) -> Option<NodeFacts<'_>> {
        self.get(&Key::new(&NODES, "", name)).map(|node| NodeFacts::of(node))
    }

    fn all(&self) -> Box<dyn Iterator<Item = (&str, NodeFacts<'_>)> + '_> {
        Box::new(self.list(&NODES, None).map(|node| (node.key.name(), NodeFacts::of(node))))
    }
}

impl<'a> NodeFacts<'a> {
    fn of(node: &'a Object) -> Self {
        let summary = NodeSummary::of(node);

        Self {
            is_ready: summary.is_ready,
            is_settled: summary.is_settled,
            is_behind_nat: summary.private_network.is_some(),
            zone: node.meta.label(ZONE_LABEL),
            storage: summary.replicated_storage.as_ref(),
        }
    }

    /// Why the node cannot meet the demand, if so. It completes "node NAME ...".
    pub fn obstacle(&self, demand: Demand) -> Option<String> {
        match self.storage {
            _ if !self.is_ready => Some("is not ready".to_owned()),
            _ if self.is_behind_nat => Some("is behind NAT".to_owned()),
            None => Some("has not reported its storage".to_owned()),
            Some(NodeStorage { unsupported: Some(reason), .. }) => Some(format!("cannot hold copies: {reason}")),
            Some(storage) if !storage.has_memory(demand) => Some("has too little memory for more copies".to_owned()),
            Some(storage) => (!storage.has_room(demand)).then(|| "has too little free disk space".to_owned()),
        }
    }

    /// Whether raftsman may choose the node by itself.
    pub fn is_spare(&self, size: u64) -> bool {
        self.is_settled
            && !self.is_behind_nat
            && self.storage.is_some_and(|storage| storage.has_room(Demand::copy(size)))
    }
}

/// The best spare node besides `others`, which hold the volume's remaining copies.
///
/// A zone without a copy comes first, and then room. Room counts only in powers of two, because the figures lag: all
/// volumes that are created together would otherwise choose the same nodes.
pub(super) fn choose<'a>(
    nodes: &'a dyn Nodes,
    volume: &str,
    size: u64,
    others: &[&str],
    is_allowed: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let copies_in = |zone: Option<&str>| {
        others.iter().filter(|other| nodes.node(other).is_some_and(|other| other.zone == zone)).count()
    };
    let spares = nodes.all().filter(|(name, node)| node.is_spare(size) && !others.contains(name) && is_allowed(name));

    let best = spares.max_by_key(|(name, node)| {
        let room = node.storage.and_then(|storage| storage.max_size.checked_ilog2());
        (std::cmp::Reverse(copies_in(node.zone)), room, objects::hash(&[*name, volume]))
    });
    best.map(|(name, _)| name)
}

/// Says why the nodes other than `chosen` take no copy.
pub(super) fn explain(nodes: &dyn Nodes, size: u64, chosen: &[&str]) -> String {
    const MAX_LISTED: usize = 3;

    let others = nodes.all().filter(|(name, _)| !chosen.contains(name));
    let reasons = others.take(MAX_LISTED).map(|(name, node)| {
        let obstacle = node
            .obstacle(Demand::copy(size))
            .or_else(|| (!node.is_settled).then(|| "is cordoned or under pressure".to_owned()));
        format!("node {name} {}", obstacle.as_deref().unwrap_or("has just failed to create a copy"))
    });

    let reasons: Vec<String> = reasons.collect();
    if reasons.is_empty() { "add a node".to_owned() } else { reasons.join("; ") }
}

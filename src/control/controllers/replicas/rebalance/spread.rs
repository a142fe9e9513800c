//! Decides whether moving a replica spreads its workload better.

use std::collections::HashMap;

/// Where a replica runs. Nodes without a zone share the empty one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Location<'a> {
    pub node: &'a str,
    pub zone: &'a str,
}

/// The replicas of one workload, counted by node and by zone.
#[derive(Debug, Default)]
pub struct Spread<'a> {
    nodes: HashMap<&'a str, i64>,
    zones: HashMap<&'a str, i64>,
}

/// By how much a move narrows the differences between zones and between nodes. Zones rank first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gain {
    zones: i64,
    nodes: i64,
}

impl<'a> Spread<'a> {
    pub fn new(replicas: impl IntoIterator<Item = Location<'a>>) -> Self {
        let mut spread = Self::default();
        for replica in replicas {
            *spread.nodes.entry(replica.node).or_default() += 1;
            *spread.zones.entry(replica.zone).or_default() += 1;
        }

        spread
    }

    /// `None` unless the move is a strict improvement, so that every sequence of moves ends.
    pub fn gain(&self, from: Location<'_>, to: Location<'_>) -> Option<Gain> {
        let zones = narrowing(&self.zones, from.zone, to.zone);
        let nodes = narrowing(&self.nodes, from.node, to.node);

        Some(Gain { zones, nodes }).filter(|gain| *gain > Gain::default())
    }
}

fn narrowing(counts: &HashMap<&str, i64>, from: &str, to: &str) -> i64 {
    let count = |domain: &str| counts.get(domain).copied().unwrap_or(0);

    if from == to { 0 } else { count(from) - count(to) - 1 }
}
